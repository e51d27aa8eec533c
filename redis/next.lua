-- Issues a token: the microseconds of the server's clock or, if that is not greater than the last token, the next number.
--
-- KEYS: counter
-- ARGV: the retention in ms
--
-- Replies: the token, or full if Lua's numbers cannot hold it
local time = redis.call('TIME')
local token = math.max(time[1] * 1000000 + time[2], (redis.call('GET', KEYS[1]) or 0) + 1)
if token >= 2^53 then return 'full' end
local expiry = string.format('%.0f', token / 1000 + ARGV[1]) -- because Redis 7.2 would send some round numbers as 1.79e+12
redis.call('SET', KEYS[1], string.format('%.0f', token), 'PXAT', expiry)
return string.format('%.0f', token)
