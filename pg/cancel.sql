-- $1 key, $2 label, $3 attempt, $4 its ID in the queue, $5 whether this must survive a crash: removes the attempt, and
-- refuses it if it arrives later. If the lock is free now, the first in the queue is notified.
INSERT INTO fencelock_locks AS l (key, name, token, cancelled)
-- The counter is set to the clock, so that Prune does not take the row for an old one.
SELECT $1::bytea, $2::text, (extract(epoch FROM clock_timestamp()) * 1000000)::bigint, ARRAY[$3::uuid]
-- A session that waits for the disk keeps the row locked. If many do so one after the other, the holder cannot renew its lease.
WHERE CASE WHEN NOT $5::boolean THEN set_config('synchronous_commit', 'off', true) = 'off'
	WHEN current_setting('synchronous_commit') = 'off' THEN set_config('synchronous_commit', 'on', true) = 'on' ELSE true END
ON CONFLICT (key) DO UPDATE SET
	token = greatest(l.token, EXCLUDED.token),
	owner = nullif(l.owner, $3),
	expires_at = CASE WHEN l.owner = $3 THEN clock_timestamp() ELSE l.expires_at END,
	queue = array_remove(l.queue, $4::uuid),
	cancelled = CASE WHEN $3 = ANY (l.cancelled) THEN l.cancelled ELSE l.cancelled[greatest(cardinality(l.cancelled) - 30, 1):] || $3::uuid END
RETURNING CASE WHEN owner IS NULL AND cardinality(queue) > 0 THEN
	pg_notify('fencelock_' || left(replace(queue[1]::text, '-', ''), 16), replace(queue[1]::text, '-', '')) IS NULL END
