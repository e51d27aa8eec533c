-- Releases a lock, but keeps it taken for some time. This is for the option MinHold.
--
-- KEYS  the lock; what this node remembers about it (a hash)
-- ARGV  what the lock must contain (attempt:first token:last token), for how many ms to keep it
--
-- The answer is "ours", or "taken" or "deleted" if the lock does not belong to the attempt.
local lock = redis.call('GET', KEYS[1])
-- The lock gets a new owner, which is no attempt. Otherwise a renewal that arrives late could change for how long it is kept.
local kept = string.rep('0', 32) .. string.sub(ARGV[1], 33)
if lock == kept then return 'ours' end -- a copy of this call must not keep it for longer
if lock ~= ARGV[1] then return lock and 'taken' or 'deleted' end
redis.call('PEXPIRE', KEYS[1], ARGV[2]) -- first, because a server at maxmemory allows all writes after this one
redis.call('SET', KEYS[1], kept, 'PX', ARGV[2])
local counter, released = unpack(redis.call('HMGET', KEYS[2], 'counter', 'released'))
if counter then -- see release.lua
  local id = string.sub(ARGV[1], 33 - ID_LENGTH, 32) .. ' '
  redis.call('HSET', KEYS[2], 'released', string.sub(id .. (released or ''), 1, RELEASED_LENGTH))
end
return 'ours'
