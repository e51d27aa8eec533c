-- $1 key, $2 attempt, $3 TTL in microseconds, $4 least token, $5 number of tokens - 1, $6 its ID in the queue,
-- $7 description of the process:
-- gives the lock to the attempt and returns its tokens, or no row if the attempt may not have it.
-- If the statement waits for the row, the times in the tokens and in expires_at may be older than the grant. That is safe: they
-- are never older than the moment from which the holder counts.
-- 86400000001: MinToken may be at most a day ahead of the server, in microseconds, and the least token is MinToken + 1.
-- date_part is exact enough until 2040, and faster than extract.
UPDATE fencelock_locks AS l SET
	token = greatest(l.token + 1, $4::bigint, n.now),
	lease_token = greatest(l.token + 1, $4, n.now - $5::bigint),
	owner = $2::uuid,
	ttl = $3::bigint,
	expires_at = clock_timestamp() + $3 * interval '1 microsecond',
	holder = $7::text,
	-- If the attempt was not the first in the queue, those before it did not come in time. They have probably died.
	queue = l.queue[coalesce(array_position(l.queue, $6::uuid), 1) + 1:]
FROM (SELECT (date_part('epoch', now()) * 1000000)::bigint AS now) n
WHERE l.key = $1::bytea AND (l.owner IS NULL OR l.expires_at <= clock_timestamp())
	-- After the end of a lease, the lock is reserved for the first in the queue.
	AND (cardinality(l.queue) = 0 OR l.queue[1] = $6
		OR clock_timestamp() NOT BETWEEN l.expires_at AND l.expires_at + interval '100 ms')
	AND $2 <> ALL (l.cancelled) AND $2 <> ALL (l.released)
	AND l.token < 9223372036854775806 AND $4 - 86400000001 <= greatest(l.token, n.now)
	-- A crash must not undo a grant, whatever the role's settings are.
	AND CASE current_setting('synchronous_commit') WHEN 'off'
		THEN set_config('synchronous_commit', 'on', true) = 'on' ELSE true END
RETURNING l.lease_token, l.token
