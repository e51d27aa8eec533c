-- $1 key, $2 label, $3 token, $4 whether it is a strict write, $5 how many milliseconds to wait for the row at most.
-- Returns null if the token is refused. The caller's lock_timeout applies if it is shorter, and is restored at the end.
WITH own AS MATERIALIZED (
	SELECT lock_timeout, set_config('lock_timeout', CASE
			WHEN lock_timeout::interval BETWEEN interval '1 ms' AND $5::bigint * interval '1 ms' THEN lock_timeout
			ELSE $5::text END, true) AS ours
	FROM (SELECT current_setting('lock_timeout') AS lock_timeout) s
), admitted AS (
	INSERT INTO fencelock_fences AS f (key, name, claimed, written)
	SELECT $1::bytea, $2::text, $3::bigint, CASE WHEN $4::boolean THEN $3 ELSE 0 END FROM own WHERE ours <> ''
	ON CONFLICT (key) DO UPDATE SET claimed = $3, written = CASE WHEN $4 THEN $3 ELSE f.written END
	WHERE f.claimed <= $3 AND ($4 IS FALSE OR f.written < $3)
	RETURNING xmin = pg_current_xact_id()::xid AS top -- false if the transaction has a savepoint
)
SELECT top, set_config('lock_timeout', lock_timeout, true) FROM own LEFT JOIN admitted ON true
