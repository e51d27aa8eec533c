-- Gives the lock to the attempt, if the attempt may have it. After the end of a lease, only the first in the queue may take the
-- lock for a moment. If another attempt takes it after that, those before it in the queue did not come in time. They have
-- probably died, and are removed.
UPDATE $locks SET
 lease_token = $first,
 token = LAST_INSERT_ID($last << 12 | $last - $first) >> 12,
 queue = SUBSTRING(queue, GREATEST(LOCATE($queueid, queue), 1) + 33),
 holder = $holder, ttl = $ttl, expires_at = $clock + $ttl, owner = $attempt
WHERE lock_key = $key AND (owner IS NULL OR expires_at <= $clock)
 AND (queue = '' OR LEFT(queue, 32) = $queueid OR $clock NOT BETWEEN expires_at AND expires_at + $reserve)
 AND NOT FIND_IN_SET($attempt, released) AND NOT FIND_IN_SET($attempt, cancelled) AND $may
