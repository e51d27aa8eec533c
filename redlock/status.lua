-- Says what this node knows about a lock.
--
-- KEYS  the lock; what this node remembers about it (a hash); the queue of those who wait (a sorted set)
--
-- The answer is for how many ms the lock is held (-2: it is not), the last token accepted (0: none), the attempts that
-- wait, each with a comma, and what the lock contains. If the text of its holder is known, it follows.
local waiting = ''
for _, entry in ipairs(redis.call('ZRANGE', KEYS[3], 0, -1)) do
  -- A process that has crashed is no longer subscribed to its channel. If we are not allowed to ask, it counts.
  if redis.pcall('PUBSUB', 'NUMSUB', string.sub(entry, 33))[2] ~= 0 then
    waiting = waiting .. string.sub(entry, 1, 32) .. ','
  end
end
local counter = redis.call('HGET', KEYS[2], 'counter') or '0'
local lock = redis.call('GET', KEYS[1]) or ''
local of, text = string.match(redis.call('HGET', KEYS[2], 'holder') or '', '^(%d+)( .*)$')
if not of or of ~= string.match(lock, '%d+$') then text = '' end -- it belongs to an earlier holder
return string.format('%.0f %s %s ', redis.call('PTTL', KEYS[1]), counter, waiting) .. lock .. text
