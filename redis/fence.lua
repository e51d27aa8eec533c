-- Writes to the data if the fence admits the token, in one step.
--
-- KEYS: fence, calls, then those of the write
-- ARGV: token; write, or strict if each token may write only once; the number of this call; the numbers of all calls that the same
--       Fence is waiting for; then those of the write
--
-- Replies: an error, or a list with the reply of the write (see replyIn in fence.go)
--
-- The fence is a hash. Its fields are claimed, the greatest token admitted, and written, the greatest token that has
-- written.

-- write is replaced by the script that is given to Fence.Do.
local function write(KEYS, ARGV)
  return redis.call('SET', KEYS[1], ARGV[1])
end

local fence, calls = KEYS[1], KEYS[2]
local token, mode, number, open = ARGV[1], ARGV[2], tonumber(ARGV[3]), ' ' .. ARGV[4] .. ' '

-- A client may send a call again after it was run, and even after its caller has given up. So the first reply is kept
-- as long as the caller may wait for it. After that, the call is refused. Otherwise it could overwrite what the same
-- caller has written since.
local hasCodec, codec = pcall(function() return cmsgpack end)
if not hasCodec then codec = {pack = cjson.encode, unpack = cjson.decode} end -- in miniredis, which is good enough for tests
local packed = redis.call('GET', calls)
local latest = packed and codec.unpack(packed) or {number = 0, open = '', replies = {}}

-- abandoned reports whether the Fence had stopped waiting for call n when it made its latest call.
local function abandoned(n) return n <= latest.number and not string.find(latest.open, ' ' .. n .. ' ', 1, true) end

local function listed(reply) return type(reply) == 'table' and type(reply.err) == 'string' and reply or {reply} end

for _, call in ipairs(latest.replies) do
  if call.number == number and call.token == token then return listed(call.reply) end
end
-- Two copies of a process, for example from a snapshot of a virtual machine, use the same numbers, but different tokens.
if latest.token ~= token then latest.token, latest.number = token, 0 end
if abandoned(number) then return redis.error_reply('ABANDONED nobody waits for this write any more') end

-- less compares two tokens as text, because some backends issue tokens that Lua's numbers cannot hold.
local function less(a, b) return #a < #b or #a == #b and a < b end

local claimed, written = unpack(redis.call('HMGET', fence, 'claimed', 'written'))
if claimed and less(token, claimed) then return redis.error_reply('STALE ' .. claimed) end
if mode == 'strict' and written and not less(written, token) then return redis.error_reply('WRITTEN ' .. written) end
if token ~= claimed then redis.call('HSET', fence, 'claimed', token) end

-- without returns a list without its first n elements.
local function without(n, list)
  local rest = {}
  for i = n + 1, #list do rest[i - n] = list[i] end
  return rest
end
local ok, reply = pcall(write, without(2, KEYS), without(4, ARGV))
if not ok and type(reply) ~= 'table' then reply = redis.error_reply(tostring(reply)) end
if type(reply) ~= 'table' or not reply.err then redis.call('HSET', fence, 'written', token) end

if number > latest.number then latest.number, latest.open = number, open end
local replies = {{number = number, token = token, reply = reply}}
for _, call in ipairs(latest.replies) do
  if not abandoned(call.number) then replies[#replies + 1] = call end
end
latest.replies = replies
redis.call('SET', calls, codec.pack(latest), 'PX', 300000)
return listed(reply)
