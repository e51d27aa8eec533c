-- What the row says about the attempt. There is a result even if there is no row.
SELECT token IS NOT NULL, $clock, COALESCE(token, 0), COALESCE(lease_token, 0), COALESCE(owner, ''),
 COALESCE(expires_at, 0) - $clock, COALESCE(ttl, 0), COALESCE(holder, ''),
 COALESCE(FIND_IN_SET($attempt, released), 0) > 0, COALESCE(FIND_IN_SET($attempt, cancelled), 0) > 0,
 COALESCE((LOCATE($queueid, queue) + 32) DIV 33, 0), COALESCE(LENGTH(queue) DIV 33, 0)
FROM (SELECT 1 AS one) AS one LEFT JOIN $locks ON lock_key = $key
