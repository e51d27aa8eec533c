-- deposed returns an error if this server may be a former primary, whose data can be old. It tries a
-- write that changes nothing. A replica refuses that with READONLY, and the client reconnects. A
-- primary that has lost the replicas of min-replicas-to-write refuses it with NOREPLICAS. Other
-- refusals, such as that of an ACL, must not keep a primary from answering.
local function deposed(hash)
  local reply = redis.pcall('HDEL', hash, '')
  local text = type(reply) == 'table' and reply.err
  -- Redis 6 puts text before the code.
  local refusal = text and (string.match(text, 'READONLY %C*') or string.match(text, 'NOREPLICAS %C*'))
  return refusal and {err = refusal}
end

