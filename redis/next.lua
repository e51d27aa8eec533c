-- Issues a token: the microseconds of the server's clock or, if that is not greater than the last token, the next number.
--
-- KEYS: counter, floor
-- ARGV: the retention (see tokens.lua)
--
-- Replies: the token, or full if Lua's numbers cannot hold it
local counter = redis.call('GET', KEYS[1])
local token, text, now = tick(KEYS[2])
if counter and counter - token >= 0 then token, text = counter + 1, string.format('%.0f', counter + 1) end
if token >= 2^53 then return 'full' end
redis.call('SET', KEYS[1], text, 'KEEPTTL')
retain(KEYS[1], counter, KEYS[2], token, now, ARGV[1])
return text
