-- Step 3: the tables that format 2 adds. pg/schema.sql describes the columns.
CREATE TABLE IF NOT EXISTS fencelock_bound (
	one   boolean PRIMARY KEY CHECK (one),
	bound bigint NOT NULL
);

CREATE UNLOGGED TABLE IF NOT EXISTS fencelock_epoch (
	one   boolean PRIMARY KEY CHECK (one),
	start bigint NOT NULL,
	bound bigint NOT NULL
);

CREATE UNLOGGED TABLE IF NOT EXISTS fencelock_queues (
	lock    bigint PRIMARY KEY,
	tickets int[] NOT NULL
) WITH (fillfactor = 50);
