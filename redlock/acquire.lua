-- Asks this node to accept a block of tokens. If the node accepts it, the attempt has the lock here. It becomes the
-- holder if a majority of the nodes accepts the same block.
--
-- KEYS  the lock; what this node remembers about it (a hash); the queue of those who wait (a sorted set)
-- ARGV  the attempt, the first and last token of the block, TTL in ms; if the attempt waits, also its channel and its place
--
-- The answer is "accepted", or "new" if the node has accepted and may have remembered no token
-- before. The node's uptime in seconds follows, unless it refuses INFO. Otherwise the answer is the
-- reason (held, stale or ahead), the last token accepted (0: none), this node's clock, for how many ms the lock is held
-- (-2: it is not), and the attempt that has it. If the text of that holder is known, it follows.
local attempt, first, last, ttl, channel, place = unpack(ARGV)
local value = attempt .. ':' .. first .. ':' .. last
local function withUptime(answer)
  local info = redis.pcall('INFO', 'server')
  local seconds = type(info) == 'string' and string.match(info, 'uptime_in_seconds:(%-?%d+)')
  return seconds and answer .. ' ' .. seconds or answer
end
local lock = redis.call('GET', KEYS[1])
if lock == value then
  -- A copy of the request must not prolong the lock, because the client counts the TTL from the first. If the answer to the
  -- first was lost, it may have been "new".
  return withUptime('new')
end

local counter = redis.call('HGET', KEYS[2], 'counter')
local free = not lock or string.sub(lock, 1, 33) == attempt .. ':'
local day, time = MAX_AHEAD, nil
-- In the usual case, there is no reason to refuse, and the node does not need its clock. Otherwise look for a reason. If
-- there is none, accept below.
if not (free and counter and tonumber(first) > tonumber(counter) and tonumber(last) <= counter + day) then
  time = redis.call('TIME')
  local now = time[1] * 1000000 + time[2]
  local greatest = tonumber(counter or now - day)
  local reason
  if tonumber(last) <= greatest then
    reason = 'stale' -- perhaps a late copy: it must not even get a place in the queue
  elseif not free then
    reason = 'held'
    if place then
      redis.call('ZADD', KEYS[3], place, attempt .. channel)
      redis.call('PEXPIRE', KEYS[3], 10000) -- those who are alive ask again every second
    end
  elseif tonumber(first) <= greatest or not counter and first ~= last then
    reason = 'stale' -- a node without a counter has forgotten tokens, so a block must not reach back over them
  elseif tonumber(last) > math.max(greatest, now) + day then
    reason = 'ahead' -- otherwise one wrong clock could use up the tokens
  end
  if reason then
    -- On a 32-bit server, these numbers are too large for %d.
    local of, text = string.match(redis.call('HGET', KEYS[2], 'holder') or '', '^(%d+)( .*)$')
    if not of or of ~= string.match(lock or '', '%d+$') then text = '' end -- it belongs to an earlier holder
    return string.format('%s %s %.0f %.0f ', reason, counter or '0', now, redis.call('PTTL', KEYS[1])) .. string.sub(lock or '', 1, 32) .. text
  end
end

-- The lock comes last. If a command fails, the earlier ones are not undone, and a counter that is too high does no harm.
redis.call('HSET', KEYS[2], 'counter', last)
-- The counter expires seven or eight days after its last token.
if not counter or math.floor(last / day) > math.floor(counter / day) then
  local now = (time or redis.call('TIME'))[1] * 1000
  redis.call('PEXPIREAT', KEYS[2], string.format('%.0f', math.max(math.floor(last / 1000), now) + 691200000))
end
if place then redis.call('ZREM', KEYS[3], attempt .. channel) end
redis.call('SET', KEYS[1], value, 'PX', ttl)
return withUptime(counter and 'accepted' or 'new')
