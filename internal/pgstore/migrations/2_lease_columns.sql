-- Step 2: the columns of format 2. Stop all processes of format 1 first. This rewrites the table.
-- The two columns that go only concern requests of those processes.
ALTER TABLE fencelock_locks
	ADD COLUMN IF NOT EXISTS session_holder text NOT NULL DEFAULT '',
	ADD COLUMN IF NOT EXISTS ttl bigint NOT NULL DEFAULT 0,
	ADD COLUMN IF NOT EXISTS holder text NOT NULL DEFAULT '',
	ADD COLUMN IF NOT EXISTS shared bigint NOT NULL DEFAULT 0,
	ADD COLUMN IF NOT EXISTS queue uuid[] NOT NULL DEFAULT '{}',
	ADD COLUMN IF NOT EXISTS cancelled uuid[] NOT NULL DEFAULT '{}',
	DROP COLUMN IF EXISTS dead,
	DROP COLUMN IF EXISTS waiting_until,
	ALTER COLUMN expires_at TYPE timestamptz USING coalesce(expires_at, 'epoch'),
	ALTER COLUMN expires_at SET DEFAULT 'epoch',
	ALTER COLUMN expires_at SET NOT NULL,
	-- The conversion goes through text, so that it also accepts an array and the step can be repeated.
	ALTER COLUMN released TYPE uuid[] USING string_to_array(btrim(coalesce(released::text, ''), '{}'), ',')::uuid[],
	ALTER COLUMN released SET DEFAULT '{}',
	ALTER COLUMN released SET NOT NULL;
