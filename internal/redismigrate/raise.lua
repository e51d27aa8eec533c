-- Raises the tokens of a record. They are compared as text, because a fence may have seen tokens
-- that Lua's numbers cannot hold.
--
-- KEYS: the record
-- ARGV: fence or counter; then pairs of a field and a token. The field '' stands for the value of
--       a string.
--
-- Replies: raised or unchanged
local key, reply = KEYS[1], 'unchanged'
for i = 2, #ARGV, 2 do
  local field, token, present = ARGV[i], ARGV[i + 1], nil
  if field == '' then present = redis.call('GET', key) else present = redis.call('HGET', key, field) end
  present = present or '0'
  if #present < #token or #present == #token and present < token then
    reply = 'raised'
    if field == '' then redis.call('SET', key, token, 'KEEPTTL') else redis.call('HSET', key, field, token) end
    if ARGV[1] == 'counter' then
      -- The scripts of the locks extend a counter's life only about once a day, so it gets eight
      -- days beyond its token to last for seven.
      local now = redis.call('TIME')[1] * 1000
      local expiry = math.max(math.floor(token / 1000), now) + 8 * 86400000
      if now + redis.call('PTTL', key) < expiry then redis.call('PEXPIREAT', key, string.format('%.0f', expiry)) end
    end
  end
end
return reply
