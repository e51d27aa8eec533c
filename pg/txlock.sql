-- $1 key, $2 label: raises the counter in the caller's transaction, and leaves its synchronous_commit alone.
-- A crash may have set the counter back, so the result is never below the start of the epoch: see token.go.
INSERT INTO fencelock_locks AS l (key, name, token)
SELECT $1::bytea, $2::text, greatest(n.now, coalesce((SELECT start FROM fencelock_epoch), (SELECT bound FROM fencelock_bound)))
FROM (SELECT (extract(epoch FROM clock_timestamp()) * 1000000)::bigint AS now) n
ON CONFLICT (key) DO UPDATE SET token = greatest(l.token + 1, EXCLUDED.token)
RETURNING token, xmin = pg_current_xact_id()::xid -- false if the transaction has a savepoint
