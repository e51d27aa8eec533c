-- This text comes before admit.lua or fence.lua if the Fence is Prunable; see fence_prune.go.
-- openFloors takes the floor of each name from the end of KEYS.
local function openFloors(names)
  local prunable, now, floors, marks = {}, redis.call('TIME')[1], {}, {}
  for i = names, 1, -1 do floors[i] = table.remove(KEYS) end

  -- refusal returns an error if a record that prune.lua has deleted might have refused the token
  -- of name i. The floor itself is refused, too, because it may have made its one strict write.
  -- A floor is below the clock in microseconds, so Lua holds it exactly, and rounding cannot move
  -- a token across it.
  function prunable.refusal(i, record, token)
    marks[i] = redis.call('HGET', record, 'used')
    local floor = not marks[i] and redis.call('GET', floors[i])
    return floor and token - floor <= 0 and redis.error_reply('FENCEPRUNED ' .. i .. ' ' .. floor)
  end

  -- mark records that name i has admitted the token now. prune.lua reads the mark.
  function prunable.mark(i, record, token)
    local mark = now .. ' ' .. token .. ' ' .. string.sub(redis.sha1hex(floors[i]), 1, 8)
    if mark ~= marks[i] then redis.call('HSET', record, 'used', mark) end
  end

  return prunable
end
