-- Says which of many locks are taken. It changes nothing.
--
-- KEYS: a state, for deposed.lua; then the locks
--
-- Replies: the error of deposed.lua, or a digit for each lock: 1 if it is taken, otherwise 0
local refusal = deposed(KEYS[1])
if refusal then return refusal end
if redis.call('EXISTS', unpack(KEYS, 2)) == #KEYS - 1 then return string.rep('1', #KEYS - 1) end -- much cheaper
local digits = {}
for i = 2, #KEYS do digits[i - 1] = redis.call('EXISTS', KEYS[i]) == 1 and '1' or '0' end
return table.concat(digits)
