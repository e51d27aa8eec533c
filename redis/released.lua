-- This file is put before release.lua and keep.lua.
--
-- A release whose reply was lost is sent again, and must get the same answer. Tokens cannot tell a
-- lease that was released from one that a restart or a failover has lost. So the state lists the last
-- 32 attempts that have released the lock. Any other lease counts as lost.

-- mark is what the list contains for a lock's value or owner: 48 random bits of the attempt.
local function mark(owner) return string.sub(owner, 1, 12) .. ' ' end

-- recordRelease notes that the holder of a lock with this value has released it.
local function recordRelease(state, value, retention)
  -- First, because a server without memory lets a script write only after it has deleted something.
  -- If the field is still there when the next holder comes, this one has lost its lease.
  redis.call('HDEL', state, 'holder')
  local counter, released = unpack(redis.call('HMGET', state, 'counter', 'released'))
  local newest = mark(value)
  redis.call('HSET', state, 'released', newest .. string.sub(released or '', 1, 31 * #newest))
  if not counter then -- the lock was held for so long that the state has expired
    redis.call('HSET', state, 'counter', string.match(value, '^%w+:%d+:(%d+)'))
    redis.call('PEXPIRE', state, retention)
  end
end

