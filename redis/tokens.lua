-- This file is a part of the scripts that issue tokens.
--
-- Tokens are microseconds. The floor of a hash slot is a key without a TTL that says how far the
-- clock has come for all names in the slot. So a name may be forgotten, and its tokens still rise
-- after the clock has gone back. MinToken never enters a floor, or it would lift other names.

-- tick raises the floor to the clock or, if the clock is not ahead of it, by one. It returns the
-- new floor, the same as text, and the clock. A full server refuses it as a script's first write.
local function tick(floor)
  local time = redis.call('TIME')
  local text = time[1] .. (#time[2] == 6 and time[2] or string.sub('00000' .. time[2], -6))
  local now, before = text + 0, redis.call('SET', floor, text, 'GET')
  local passed = not before or #before < #text or #before == #text and before < text -- cheaper than a conversion
  if passed then return now, text, now end
  text = string.format('%.0f', before + 1)
  redis.call('SET', floor, text)
  return before + 1, text, now
end

-- retain makes the key with a name's counter last for the retention. If neither the clock nor the
-- floor has reached the token, only this key knows it, so the retention counts from when the clock
-- has passed the token. An empty retention is the default. That never shortens an expiry, because
-- another process may have set a longer Retention.
local function retain(key, hadCounter, floor, token, now, retention)
  local ms = retention == '' and DEFAULT_RETENTION or retention
  if token > now and token > tonumber(redis.call('GET', floor) or 0) then
    -- Formatted, because Redis 7.2 would send some round numbers as 1.79e+12 (redis#13113).
    ms = string.format('%.0f', ms + (token - now) / 1000)
  end
  if retention ~= '' then
    redis.call('PEXPIRE', key, ms)
  elseif hadCounter or redis.call('PEXPIRE', key, ms, 'NX') == 0 then
    redis.call('PEXPIRE', key, ms, 'GT')
  end
end

-- issue reserves up to count tokens above min for an exclusive lock: microseconds that have passed
-- since the last grant. So the counter runs ahead of the floor only if a caller asks for that.
-- It returns the first and the last token as text, and the clock. It returns nothing if Lua's
-- numbers cannot hold the tokens.
local function issue(state, floor, counter, count, min, retention)
  local last, lastText, now = tick(floor)
  local used = counter and counter + 0 or 0
  if min ~= '0' then used = math.max(used, min + 0) end
  if used >= last then last, lastText = used + 1, string.format('%.0f', used + 1) end
  if last >= 2^53 then return end
  local firstText = lastText
  -- Without a counter, any token up to the old floor may have been issued. And while the clock is
  -- behind the floor, no microseconds pass.
  if counter and last == now and count ~= '1' then
    firstText = string.format('%.0f', math.max(used + 1, last - count + 1))
  end
  redis.call('HSET', state, 'counter', lastText, 'holder', firstText)
  retain(state, counter, floor, last, now, retention)
  return firstText, lastText, now
end

