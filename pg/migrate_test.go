package pg_test

import (
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/sqlkit"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/pg"
)

// Of many processes that upgrade at once, one does the work and says so.
func TestMigrateUpgradesFormat1(t *testing.T) {
	t.Parallel()
	db := testserver.EmptyPostgres(t)
	pool := connect(t, db.URL(), param("default_transaction_isolation", "serializable"))
	createFormat1(t, pool, "fencelock_")
	_, err := open(t, pool).Acquire(long(t), "n")
	require.ErrorContains(t, err, "out of date")
	steps := make(chan string, 100)
	var all sync.WaitGroup
	for range 6 {
		all.Go(func() {
			assert.NoError(t, pg.Migrate(long(t), pool, sqlkit.Report(func(step string) { steps <- step })))
		})
	}
	all.Wait()
	require.Len(t, steps, 2, "the server has no role of a data API")
	require.Contains(t, <-steps, "step 2")
	require.Contains(t, <-steps, "step 3")
	requireFormat1Kept(t, pool, "fencelock_")
	for _, style := range sessionStyles {
		require.Greater(t, cycle(t, locker(t, style, pool), "ahead"), fencelock.Token(4000000000000000))
	}
}

// Whatever the tables came from, they end up as those of schema.sql.
func TestStepsAndSchemaAgree(t *testing.T) {
	t.Parallel()
	db := testserver.EmptyPostgres(t)
	pool := connect(t, db.URL())
	run := func(scripts ...string) {
		for _, script := range scripts {
			_, err := pool.Exec(long(t), script)
			require.NoError(t, err)
		}
	}
	steps := func(prefix string) []string {
		all, err := pg.Migrations(pg.TablePrefix(prefix))
		require.NoError(t, err)
		return all
	}
	describe := func(prefix string) []string {
		return db.Strings(`SELECT substr(relname, 3), relpersistence, reloptions, attname, atttypid, attnotnull, pg_get_expr(adbin, adrelid),
				ARRAY(SELECT pg_get_constraintdef(k.oid) FROM pg_constraint k WHERE conrelid = c.oid AND contype <> 'n' ORDER BY 1)
			FROM pg_class c JOIN pg_attribute ON attrelid = c.oid LEFT JOIN pg_attrdef ON adrelid = c.oid AND adnum = attnum
			WHERE starts_with(relname, $1) AND relkind = 'r' AND attnum > 0 AND NOT attisdropped ORDER BY 1, 4`, prefix)
	}
	ddl, err := pg.DDL(pg.TablePrefix("a$"))
	require.NoError(t, err)
	run(ddl)
	schema := describe("a$")
	require.Len(t, schema, 28)
	require.NoError(t, pg.Migrate(long(t), pool, pg.TablePrefix("a$"), sqlkit.Report(func(step string) { t.Error("needless", step) })))

	require.NoError(t, pg.Migrate(long(t), pool, pg.TablePrefix("b$")))
	require.Equal(t, schema, describe("b$"), "Migrate in an empty database")

	createFormat1(t, pool, "c$")
	run(steps("c$")...)
	require.Equal(t, schema, describe("c$"), "the steps on format 1")
	requireFormat1Kept(t, pool, "c$")
	const rows = `SELECT l::text FROM "c$locks" l ORDER BY key`
	before := db.Strings(rows)
	run(steps("c$")...)
	require.Equal(t, schema, describe("c$"), "the steps again")
	require.Equal(t, before, db.Strings(rows))
}
