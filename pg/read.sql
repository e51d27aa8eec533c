-- $1 keys, $2 attempts, $3 their IDs in the queue: what the row of each key says about its attempt, in the same order
SELECT l.key IS NOT NULL, (extract(epoch FROM c.t) * 1000000)::bigint, coalesce(l.token, 0), coalesce(l.lease_token, 0),
	coalesce(replace(l.owner::text, '-', ''), ''),
	coalesce((extract(epoch FROM l.expires_at - c.t) * 1000000)::bigint, 0), coalesce(l.ttl, 0), coalesce(l.holder, ''),
	coalesce(a.attempt = ANY (l.released), false), coalesce(a.attempt = ANY (l.cancelled), false),
	coalesce(array_position(l.queue, a.queue_id), 0), coalesce(cardinality(l.queue), 0)
FROM unnest($1::bytea[], $2::text[]::uuid[], $3::text[]::uuid[]) WITH ORDINALITY AS a (key, attempt, queue_id, n)
CROSS JOIN (SELECT clock_timestamp() AS t) c LEFT JOIN fencelock_locks l ON l.key = a.key
ORDER BY a.n
