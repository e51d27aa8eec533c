-- The tables of fencelock for PostgreSQL. pg.Migrate creates them, and pg.DDL
-- returns this text for another schema or other names. Nothing here may be changed later
-- except by adding to it.

-- One row for each name that is, or was, locked or counted. The row of a free name that was
-- not used for a week may be deleted, as pg.Prune does.
CREATE TABLE IF NOT EXISTS fencelock_locks (
	key         bytea PRIMARY KEY,            -- SHA-256 of prefix + name
	name        text NOT NULL,                -- prefix + name, shortened, for people
	token       bigint NOT NULL DEFAULT 0,    -- the last token of this name
	first_token bigint NOT NULL DEFAULT 0,    -- the first token of the last lock that was held by a session
	session     text,                         -- the application_name of that session
	session_holder text NOT NULL DEFAULT '',  -- describes the process of that session
	lease_token bigint NOT NULL DEFAULT 0,    -- the first token of the last lease
	owner       uuid,                         -- the attempt that has the lease
	ttl         bigint NOT NULL DEFAULT 0,    -- of the lease, in microseconds
	expires_at  timestamptz NOT NULL DEFAULT 'epoch', -- when the lease ends, or has ended, by this server's clock
	holder      text NOT NULL DEFAULT '',     -- describes the process that has the lease
	shared      bigint NOT NULL DEFAULT 0,    -- the token of the last shared locks
	queue       uuid[] NOT NULL DEFAULT '{}', -- the attempts that wait for a lease, in order
	released    uuid[] NOT NULL DEFAULT '{}', -- the last attempts that were released
	cancelled   uuid[] NOT NULL DEFAULT '{}'  -- the last attempts that were cancelled
) WITH (fillfactor = 50); -- room for the next version of a row in its own page

-- The rows that NewRow locks.
CREATE TABLE IF NOT EXISTS fencelock_rows (
	key  bytea PRIMARY KEY,
	name text NOT NULL
);

-- One row for each fence, which must live as long as the data it guards.
CREATE TABLE IF NOT EXISTS fencelock_fences (
	key     bytea PRIMARY KEY,
	name    text NOT NULL,
	claimed bigint NOT NULL, -- the greatest token that was admitted
	written bigint NOT NULL  -- the greatest that has made a strict write
) WITH (fillfactor = 50);

-- Two numbers that let most locks take their tokens without waiting for the disk. token.go explains them. The second
-- table must stay UNLOGGED, because PostgreSQL empties it after a crash.
CREATE TABLE IF NOT EXISTS fencelock_bound (
	one   boolean PRIMARY KEY CHECK (one), -- there is one row
	bound bigint NOT NULL                  -- tokens that a crash may make the server forget are lower
);
CREATE UNLOGGED TABLE IF NOT EXISTS fencelock_epoch (
	one   boolean PRIMARY KEY CHECK (one),
	start bigint NOT NULL, -- no token since the last crash is lower
	bound bigint NOT NULL  -- a copy of the other bound
);

-- The ends of the queues in which the sessions of NewAdvisory and NewRow wait. Rows may be deleted at any time.
CREATE UNLOGGED TABLE IF NOT EXISTS fencelock_queues (
	lock    bigint PRIMARY KEY, -- the number of an advisory lock
	tickets int[] NOT NULL      -- the last places in its queue
) WITH (fillfactor = 50);

-- The clients of a data API, such as that of Supabase or Neon, must not change locks and fences. So
-- its roles lose all privileges on a table if they have just the default ones, or TRUNCATE.
-- No line inside the block ends with a semicolon, where some migration tools would split it.
DO $fencelock$ DECLARE g record; BEGIN
	FOR g IN
		SELECT c.oid::regclass AS tab, a.grantee::regrole AS grantee
		FROM pg_class c, aclexplode(c.relacl) a
		WHERE c.reltype IN (
				pg_typeof(NULL::fencelock_locks), pg_typeof(NULL::fencelock_rows),
				pg_typeof(NULL::fencelock_fences), pg_typeof(NULL::fencelock_bound),
				pg_typeof(NULL::fencelock_epoch), pg_typeof(NULL::fencelock_queues))
			AND pg_get_userbyid(a.grantee) IN ('anon', 'anonymous', 'authenticated')
			AND a.grantee <> c.relowner AND a.grantor = c.relowner AND pg_has_role(c.relowner, 'USAGE')
		GROUP BY c.oid, c.relowner, c.relnamespace, a.grantee
		HAVING bool_or(a.privilege_type = 'TRUNCATE') OR array_agg(a.privilege_type ORDER BY a.privilege_type) = (
			SELECT array_agg(DISTINCT d.privilege_type ORDER BY d.privilege_type)
			FROM pg_default_acl, aclexplode(defaclacl) d
			WHERE defaclobjtype = 'r' AND defaclrole = c.relowner
				AND defaclnamespace IN (0, c.relnamespace) AND d.grantee = a.grantee)
	LOOP EXECUTE format('REVOKE ALL ON %s FROM %s', g.tab, g.grantee); END LOOP; END
$fencelock$;
