-- Shows that this server takes locks. It writes a key that expires, and asks the ACL about the other
-- commands of a backend's scripts.
--
-- KEYS: a key of the check's own
-- ARGV: a mark, or nothing if the key need not stay; the names of the commands
--
-- The reply is the mark of the first call that has written the key.
redis.call('TIME')
local first = redis.call('GET', KEYS[1]) or ARGV[1]
redis.call('SET', KEYS[1], first, 'PX', 10000) -- the first write, because a full server refuses only that
if ARGV[1] == '' then redis.call('DEL', KEYS[1]) end

-- How many arguments follow the key. The number must be right: Redis 7.0 does not check it before it
-- looks for the keys. EVALSHA takes the key for its hash, and the 0 for its number of keys.
local following = {
  del = 0, exists = 0, lpop = 0, pttl = 0, zpopmin = 0,
  append = 1, evalsha = 1, hdel = 1, hget = 1, hmget = 1, lpos = 1, pexpire = 1, pexpireat = 1, rpush = 1, zrem = 1,
  hset = 2, lrange = 2, lrem = 2, zadd = 2, zrange = 2,
}
for name in string.gmatch(ARGV[2], '%l+') do
  if following[name] then
    -- The question fails if the command has been renamed, or if the server has no such function.
    local answered, allowed = pcall(redis.acl_check_cmd, name, KEYS[1], unpack({'0', '0'}, 1, following[name]))
    if answered and not allowed then return redis.error_reply('NOPERM the user may not run ' .. string.upper(name)) end
  end
end
return first
