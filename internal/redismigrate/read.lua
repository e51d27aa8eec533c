-- Reads the tokens of a record of format 1.
--
-- KEYS: the record
-- ARGV: its fields; '' stands for the value of a string
--
-- Replies: a token for each field (0: none), or unreadable if the key contains something else
local tokens = {}
local kind = redis.call('TYPE', KEYS[1]).ok
for i, field in ipairs(ARGV) do
  if kind ~= 'none' and kind ~= (field == '' and 'string' or 'hash') then return 'unreadable' end
  local token
  if field == '' then token = redis.call('GET', KEYS[1]) else token = redis.call('HGET', KEYS[1], field) end
  if token and (#token > 19 or not string.find(token, '^[1-9]%d*$')) then return 'unreadable' end
  tokens[i] = token or '0'
end
return table.concat(tokens, ' ')
