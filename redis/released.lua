-- This file is put before release.lua and keep.lua.
--
-- A release whose reply was lost is sent again, and must get the same answer. Tokens cannot tell a
-- lease that was released from one that a restart or a failover has lost. So the state lists the last
-- 32 attempts that have released the lock. Any other lease counts as lost.

-- mark is what the list contains for a lock's value or owner: 48 random bits of the attempt.
local function mark(owner) return string.sub(owner, 1, 12) .. ' ' end

-- recordRelease notes that the holder of a lock with this value has released it.
local function recordRelease(state, floor, value, retention)
  -- First, because a server without memory lets a script write only after it has deleted something.
  -- If the field is still there when the next holder comes, this one has lost its lease.
  -- A state that has the field also has a counter.
  local known = redis.call('HDEL', state, 'holder') == 1 or redis.call('HGET', state, 'counter')
  local newest, released = mark(value), redis.call('HGET', state, 'released')
  redis.call('HSET', state, 'released', released and newest .. string.sub(released, 1, 31 * #newest) or newest)
  local ms = retention == '' and DEFAULT_RETENTION or retention
  if not known then -- the lock was held for so long that the state has expired
    local last = string.match(value, '^%w+:%d+:(%d+)')
    redis.call('HSET', state, 'counter', last)
    redis.call('PEXPIRE', state, ms, 'NX')
    if last - (redis.call('GET', floor) or 0) > 0 then -- the clock may have gone back; see retain in tokens.lua
      redis.call('PEXPIREAT', state, string.format('%.0f', last / 1000 + ms), 'GT')
    end
  end
  redis.call('PEXPIRE', state, ms, 'GT') -- so that a repeated release gets its answer
end

