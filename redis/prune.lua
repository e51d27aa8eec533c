-- Deletes a fence's record if it is old, and raises the floor to its token; see fence_prune.go.
--
-- KEYS: the record, its floor
-- ARGV: the age in ms
--
-- Replies: how many records it has deleted
local record, floor = unpack(KEYS)
local claimed, mark = unpack(redis.call('HMGET', record, 'claimed', 'used'))
local second, token, digest = string.match(mark or '', '^(%d+) (%d+) (%x+)$')
if not token or token ~= claimed then return 0 end -- its last Fence reads no floor
if digest ~= string.sub(redis.sha1hex(floor), 1, 8) then return 0 end -- the record has another prefix
-- The token must be old, too, or the floor would refuse the present holders of other names.
if redis.call('TIME')[1] - math.max(second + 1, token / 1000000) < ARGV[1] / 1000 then return 0 end

-- This removes nothing. A full server lets a script use SET only after another write command.
redis.call('HDEL', record, '')
-- The floor comes first, because Redis keeps what a script has written before it failed.
if token - (redis.call('GET', floor) or 0) > 0 then redis.call('SET', floor, token) end
return redis.call('DEL', record)
