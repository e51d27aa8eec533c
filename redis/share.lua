-- Gives an attempt a share of a lock, unless somebody has the lock alone, or wants it alone and has waited for longer.
--
-- KEYS: lock, state, queue, shares, cancelled, floor (see scripts.go)
-- ARGV: the share (ATTEMPT and the holder's text), TTL in ms, the lowest token that is good enough, the retention (see tokens.lua)
--
-- Replies: granted TOKEN TOKEN, held MS VALUE, cancelled, ahead NOW or full; they mean the same as those of acquire.lua
local lock, state, queue, shares, cancelled, floor = unpack(KEYS)
local share, ttl, min, retention = unpack(ARGV)
local attempt = string.sub(share, 1, 32)
if redis.call('EXISTS', cancelled) == 1 then return 'cancelled' end

local value = redis.call('GET', lock)
local owner, token = string.match(value or '', '^(%w+):(%d+):')
local shared = owner == 'shared'
local counter, previousHolder, reader, silent = unpack(redis.call('HMGET', state, 'counter', 'holder', 'reader', 'silent'))
-- The other scripts give a reader the whole lock for a moment, before it shares it or after it has. That
-- keeps no other reader out.
local ours = owner == attempt or owner and owner == reader
local borrowed = ours and owner ~= attempt
if value and not shared and not ours then return deposed(state) or 'held ' .. redis.call('PTTL', lock) .. ' ' .. value end

local time = redis.call('TIME')
local now = time[1] * 1000000 + time[2]

-- isFrozen reports whether a waiter has not asked since it first kept a reader out, for its TTL or
-- for maxSilence (see queue.go), whichever is less. A frozen process stays subscribed, so nothing
-- else shows it. acquire.lua deletes the field when it asks.
local function isFrozen(waiter, waiterTTL)
  local limit = math.min(waiterTTL + 0, MAX_SILENCE)
  local since = silent and string.match(silent, waiter .. ' (%d+)')
  if since and now - since > limit * 1000 then return true end
  if not since then redis.pcall('HSET', state, 'silent', string.format('%s %.0f', waiter, now)) end -- needs memory, and a refusal must not
  retain(state, counter, floor, tonumber(counter or 0), now, retention)
  local ms = retention == '' and DEFAULT_RETENTION or retention
  redis.call('PEXPIRE', state, string.format('%.0f', ms + waiterTTL), 'GT') -- the field must outlast the waiter's TTL
  return false
end

-- Only processes that listen count, because we cannot see whether the others are still alive.
local entry, woken = nil, {}
for _, e in ipairs(redis.call('LRANGE', queue, 0, -1)) do
  local id, mode, waiterTTL, _, _, channel = string.match(e, QUEUE_ENTRY)
  if id == attempt then
    entry = e
  elseif mode ~= 'reserve' and (redis.pcall('PUBSUB', 'NUMSUB', channel)[2] or 0) > 0 then
    if mode ~= 'listen' then -- wants to share, too
      table.insert(woken, {channel, id})
    elseif not (borrowed or shared and not entry and not redis.call('ZSCORE', shares, share)) then
      break -- we are ahead of this writer
    elseif isFrozen(id, waiterTTL) then
      redis.call('LREM', queue, 1, e)
      redis.call('HDEL', state, 'silent')
    else
      return 'held ' .. redis.call('PTTL', lock) .. ' ' .. value -- a former primary has refused the write in isFrozen
    end
  end
end

local joins = token and not borrowed and token - min >= 0
if not joins then
  local used = tonumber(counter or 0)
  if min ~= '0' and min - math.max(now, used, tonumber(redis.call('GET', floor) or 0)) > MAX_AHEAD then
    return string.format('ahead %.0f', now)
  end
  token = math.max(tick(floor), used + 1, min + 1)
  if token >= 2^53 then return 'full' end
  token = string.format('%.0f', token)
  if not value and (previousHolder or not counter) then
    redis.call('DEL', queue) -- its waiters may be frozen, too; see acquire.lua
  end
  redis.call('HSET', state, 'counter', token)
end
-- Each time, because the counter does not change while the lock is shared.
retain(state, counter, floor, token + 0, now, retention)
if not shared then
  redis.call('HDEL', state, 'holder')
  redis.call('DEL', shares) -- these have been lost
end
redis.call('ZREMRANGEBYSCORE', shares, '-inf', string.format('%.0f', now / 1000))
redis.call('ZADD', shares, string.format('%.0f', now / 1000 + ttl), share)
-- The lock expires with the last share, and shows its holder.
local last = redis.call('ZRANGE', shares, -1, -1, 'WITHSCORES')
local expiry = string.format('%.0f', tonumber(last[2]))
redis.call('PEXPIREAT', shares, expiry)
redis.call('SET', lock, 'shared:' .. token .. ':' .. token .. ':' .. string.sub(last[1], 34) .. '+', 'PXAT', expiry)

if entry then redis.call('LREM', queue, 1, entry) end
if not shared then -- those behind us can share the lock now, too
  for _, w in ipairs(woken) do redis.pcall('PUBLISH', w[1], w[2]) end
end
return 'granted ' .. token .. ' ' .. token
