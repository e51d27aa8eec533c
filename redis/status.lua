-- Says who has a lock and how many processes are waiting for it.
--
-- KEYS: lock, state, queue, shares
--
-- Reply: MS COUNTER WAITERS SHARES VALUE, where the value of the lock is missing if it is free, and may contain spaces
local waiters = 0
for _, entry in ipairs(redis.call('LRANGE', KEYS[3], 0, -1)) do
  local _, mode, _, _, _, channel = string.match(entry, QUEUE_ENTRY)
  if mode == 'reserve' or (redis.pcall('PUBSUB', 'NUMSUB', channel)[2] or 0) > 0 then waiters = waiters + 1 end
end
local time = redis.call('TIME')
return table.concat({
  redis.call('PTTL', KEYS[1]), redis.call('HGET', KEYS[2], 'counter') or 0, waiters,
  redis.call('ZCOUNT', KEYS[4], string.format('(%.0f', time[1] * 1000 + time[2] / 1000), '+inf'), redis.call('GET', KEYS[1]) or ''
}, ' ')
