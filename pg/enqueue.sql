-- $1 key, $2 attempt, $3 its ID in the queue: adds the attempt to the end of the queue, and returns the owner, the time left in
-- microseconds, the description of the holder and the length of the queue. It returns no row if the queue is full or the attempt must not wait (any more).
UPDATE fencelock_locks AS l SET queue = l.queue || $3::uuid
WHERE l.key = $1::bytea AND cardinality(l.queue) < 64 AND $3 <> ALL (l.queue)
	AND $2::uuid <> ALL (l.cancelled) AND $2 <> ALL (l.released)
	AND set_config('synchronous_commit', 'off', true) = 'off' -- a crash may empty the queue
RETURNING coalesce(replace(l.owner::text, '-', ''), ''),
	(extract(epoch FROM l.expires_at - clock_timestamp()) * 1000000)::bigint, l.holder, cardinality(l.queue)
