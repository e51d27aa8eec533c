-- Gives an attempt a share of a lock, unless somebody has the lock alone, or wants it alone and has waited for longer.
--
-- KEYS: lock, state, queue, shares, cancelled (see the package comment)
-- ARGV: the share (ATTEMPT and the holder's text), TTL in ms, the lowest token that is good enough
--
-- Replies: granted TOKEN TOKEN, held MS VALUE, cancelled, ahead NOW or full; they mean the same as those of acquire.lua
local lock, state, queue, shares, cancelled = unpack(KEYS)
local share, ttl, min = unpack(ARGV)
local attempt = string.sub(share, 1, 32)
if redis.call('EXISTS', cancelled) == 1 then return 'cancelled' end

local value = redis.call('GET', lock)
local owner, token = string.match(value or '', '^(%w+):(%d+):')
local shared = owner == 'shared'
local ours = owner == attempt -- release.lua or acquire.lua has given us the whole lock
if value and not shared and not ours then return 'held ' .. redis.call('PTTL', lock) .. ' ' .. value end

-- Only processes that listen count, because we cannot see whether the others are still alive.
local entry, woken = nil, {}
for _, e in ipairs(redis.call('LRANGE', queue, 0, -1)) do
  local id, mode, channel = string.match(e, '^(%x+) (%l+) %d+ %d+ %d+ (.*)$')
  if id == attempt then
    entry = e
  elseif mode ~= 'reserve' and (redis.pcall('PUBSUB', 'NUMSUB', channel)[2] or 0) > 0 then
    if mode == 'listen' then -- wants the lock alone
      if shared and not entry and not redis.call('ZSCORE', shares, share) then
        return 'held ' .. redis.call('PTTL', lock) .. ' ' .. value
      end
      break
    end
    table.insert(woken, {channel, id})
  end
end

local time = redis.call('TIME')
local now = time[1] * 1000000 + time[2]
if not token or token - min < 0 then
  local counter, previousHolder = unpack(redis.call('HMGET', state, 'counter', 'holder'))
  if min - math.max(counter or 0, now) > 86400000000 then return string.format('ahead %.0f', now) end
  token = math.max(now, (counter or 0) + 1, min + 1)
  if token >= 2^53 then return 'full' end
  token = string.format('%.0f', token)
  if previousHolder then redis.call('HSET', state, 'lost', previousHolder) end
  if previousHolder and not value then redis.call('DEL', queue) end -- its waiters may be frozen, too; see acquire.lua
  redis.call('HSET', state, 'counter', token)
end
redis.call('PEXPIRE', state, 615600000) -- each time, because the counter does not change while the lock is shared
if not shared then
  redis.call('HDEL', state, 'holder')
  redis.call('DEL', shares) -- these have been lost
end
redis.call('ZREMRANGEBYSCORE', shares, '-inf', string.format('%.0f', now / 1000))
redis.call('ZADD', shares, string.format('%.0f', now / 1000 + ttl), share)
-- The lock expires with the last share, and shows its holder.
local last = redis.call('ZRANGE', shares, -1, -1, 'WITHSCORES')
local expiry = string.format('%.0f', last[2])
redis.call('PEXPIREAT', shares, expiry)
redis.call('SET', lock, 'shared:' .. token .. ':' .. token .. ':' .. string.sub(last[1], 34) .. '+', 'PXAT', expiry)

if entry then redis.call('LREM', queue, 1, entry) end
if not shared then -- those behind us can share the lock now, too
  for _, w in ipairs(woken) do redis.pcall('PUBLISH', w[1], w[2]) end
end
return 'granted ' .. token .. ' ' .. token
