-- Ends what an attempt has at this node. The counter rises to the attempt's last token, so that the node refuses copies
-- of its requests that arrive later.
--
-- KEYS  the lock; what this node remembers about it (a hash); the queue of those who wait (a sorted set)
-- ARGV  the attempt, its last token, a reason, the attempt's channel, and its place if it goes on waiting. The reasons are:
--       release  the attempt is over, and the lock goes to the next one in the queue
--       break    the same, but the holder does not know it yet, and its own release must report a loss;
--                instead of a place, ARGV has the first token of the block
--       refused  the attempt got no majority and returns this node's vote; nobody is woken
--
-- The answer is "ours" if the attempt had the lock with this token until now, or is among the last
-- that have released it. Otherwise it is "taken" if somebody else has it now, or "deleted". The
-- counter says nothing about that: the node may have lost the grant in a restart, and accepted a
-- later one.
local attempt, last, reason, channel, place = unpack(ARGV)
local lock = redis.call('GET', KEYS[1])
local counter, released = unpack(redis.call('HMGET', KEYS[2], 'counter', 'released'))
counter, released = counter or '0', released or ''
local id = string.sub(attempt, -ID_LENGTH) .. ' '

local deleted = false
local lastHere = string.match(lock or '', ':(%d+)$')
-- If the node has accepted the attempt again since this call was made, the lock has a greater token, and it stays. But an
-- attempt that is over must leave nothing, even if its process has forgotten the last token and names a lower one.
local ours = lock and string.sub(lock, 1, 33) == attempt .. ':' and (reason == 'release' or tonumber(lastHere) <= tonumber(last))
-- Break goes by the block: MinHold gives a lock another owner, and that may have reached only some
-- nodes. The last token is not enough, because a loser's vote can share it with a later grant.
if ours or reason == 'break' and lock and string.sub(lock, 34) == ARGV[5] .. ':' .. last then
  redis.call('DEL', KEYS[1]) -- first, because a server at maxmemory allows all writes after this one
  lock, deleted = false, true
end
local answer = lock and 'taken' or 'deleted'
if deleted and lastHere == last or string.find(released, id, 1, true) then answer = 'ours' end

if tonumber(counter) < tonumber(last) then
  local time = redis.call('TIME')
  local now = time[1] * 1000000 + time[2]
  if tonumber(last) <= math.max(counter, now) + MAX_AHEAD then -- acquire.lua accepts no more either
    -- A server at maxmemory refuses this, but it also refuses the late copies.
    local reply = redis.pcall('HSET', KEYS[2], 'counter', last)
    if type(reply) == 'number' then
      counter = last
      redis.call('PEXPIREAT', KEYS[2], string.format('%.0f', math.floor(math.max(counter, now) / 1000) + 691200000)) -- see acquire.lua
    elseif not string.find(reply.err, 'OOM ', 1, true) then
      return reply
    end
  end
end

-- A hash without a counter would never expire.
if deleted and lastHere == last and reason == 'release' and counter ~= '0' then
  redis.call('HSET', KEYS[2], 'released', string.sub(id .. released, 1, RELEASED_LENGTH))
end

if reason == 'refused' then
  -- When the node accepted the attempt, it removed it from the queue. Only the call that deletes the lock puts it back. A
  -- late copy must not, because the attempt may be over by then.
  if place and deleted then
    redis.call('ZADD', KEYS[3], place, attempt .. channel)
    redis.call('PEXPIRE', KEYS[3], 10000)
  end
  return answer
end
if redis.call('EXISTS', KEYS[3]) == 0 then return answer end -- nobody waits
redis.call('ZREM', KEYS[3], attempt .. channel)
-- Wake the one with the lowest place. All nodes agree about that, whatever the order in which the requests reached them.
-- The lock is kept for it for 100 ms. Those who have stopped listening are left out.
while not lock do
  local entry = redis.call('ZPOPMIN', KEYS[3])[1]
  if not entry then break end
  local listeners = redis.pcall('PUBLISH', string.sub(entry, 33), string.sub(entry, 1, 32) .. ' ' .. counter)
  if type(listeners) == 'number' and listeners > 0 then
    lock = redis.call('SET', KEYS[1], string.sub(entry, 1, 32) .. ':0:0', 'PX', 100)
  end
end
return answer
