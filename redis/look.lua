-- Finds free locks among many. It changes nothing.
--
-- KEYS: a state, for deposed.lua; then the locks
--
-- Replies: the error of deposed.lua, or
--   free INDEX...   some of the free locks, from 0; none if all are taken
local refusal = deposed(KEYS[1])
if refusal then return refusal end

-- A call costs much more than a key. So we count several keys at once, and stop at the first group
-- that has a free lock.
local group, free = 8, ''
for first = 2, #KEYS, group do
  local last = math.min(first + group - 1, #KEYS)
  if redis.call('EXISTS', unpack(KEYS, first, last)) < last - first + 1 then
    for i = first, last do
      if redis.call('EXISTS', KEYS[i]) == 0 then free = free .. ' ' .. (i - 2) end
    end
    break
  end
end
return 'free' .. free
