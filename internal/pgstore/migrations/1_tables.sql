-- Step 1: the tables of format 1. pg/schema.sql describes the columns.
CREATE TABLE IF NOT EXISTS fencelock_locks (
	key           bytea PRIMARY KEY,
	name          text NOT NULL,
	token         bigint NOT NULL DEFAULT 0,
	first_token   bigint NOT NULL DEFAULT 0,
	lease_token   bigint NOT NULL DEFAULT 0,
	owner         uuid,
	expires_at    timestamptz,
	released      uuid,
	dead          uuid[] NOT NULL DEFAULT '{}',
	waiting_until timestamptz,
	session       text
) WITH (fillfactor = 50);

CREATE TABLE IF NOT EXISTS fencelock_rows (
	key  bytea PRIMARY KEY,
	name text NOT NULL
);

CREATE TABLE IF NOT EXISTS fencelock_fences (
	key     bytea PRIMARY KEY,
	name    text NOT NULL,
	claimed bigint NOT NULL,
	written bigint NOT NULL
) WITH (fillfactor = 50);
