-- Releases a lock, but keeps it taken for some time. This is for the option MinHold.
--
-- KEYS: lock, state, queue, floor; to make sure that the attempt does not come back also: cancelled
-- ARGV: owner (ATTEMPT:FIRST:), for how many ms to keep the lock, the retention (see tokens.lua)
--
-- Replies: kept, by this call or an earlier one; or lost, if the lock does not belong to the owner
local lock, state, queue, floor, cancelled = unpack(KEYS)
local owner, ms, retention = unpack(ARGV)
local kept = 'kept' .. string.sub(owner, 33) -- kept:FIRST:

local value = redis.call('GET', lock)
if value and string.sub(value, 1, #kept) == kept then return 'kept' end -- a copy of this call must not keep it for longer
if not value or string.sub(value, 1, #owner) ~= owner then return 'lost' end

recordRelease(state, floor, value, retention)
-- The lock gets a new owner. Otherwise a renewal that arrives late could change for how long it is kept.
redis.call('SET', lock, kept .. string.sub(value, #owner + 1), 'PX', ms)
if cancelled then
  for _, entry in ipairs(redis.pcall('LRANGE', queue, 0, -1)) do -- see release.lua
    if string.sub(entry, 1, 32) == string.sub(owner, 1, 32) then redis.call('LREM', queue, 1, entry) end
  end
  redis.call('SET', cancelled, '', 'PX', 300000)
end
return 'kept'
