package testpg

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/pg"
)

const (
	ourTables = `fencelock_locks, fencelock_fences, fencelock_bound,
		fencelock_epoch, fencelock_queues, fencelock_rows`

	// upgradeGrants is the step of the changelog for a service that runs as a role of a data API.
	upgradeGrants = `BEGIN; REVOKE ALL ON ` + ourTables + ` FROM authenticated;
		GRANT SELECT, INSERT, UPDATE ON ` + ourTables + ` TO authenticated; COMMIT`
)

// startDataAPI starts a server with the roles of a data API, whose names are fixed.
func startDataAPI(t *testing.T) *testserver.Postgres {
	db := testserver.StartPostgres(t)
	db.Exec("CREATE ROLE anon; CREATE ROLE anonymous; CREATE ROLE authenticated LOGIN; CREATE ROLE service_role")
	return db
}

// grantees returns each role that has a grant on one of our tables, apart from their owner.
func grantees(db *testserver.Postgres) []string {
	return db.Strings(`SELECT DISTINCT grantee::regrole::text FROM pg_class, aclexplode(relacl)
		WHERE relname LIKE '%fencelock%' AND grantee <> relowner ORDER BY 1`)
}

func (c Client) newTablesAreClosedToADataAPI(t *testing.T, _ *testserver.Postgres) {
	db := startDataAPI(t)
	odd := pg.TablePrefix(`fencelock $$'"; %s`)
	ddl, err := pg.DDL(odd)
	require.NoError(t, err)
	steps, err := pg.Migrations()
	require.NoError(t, err)
	const defaults = "ALTER DEFAULT PRIVILEGES FOR ROLE fencelock "
	const toAll = " ON TABLES TO anon, anonymous, authenticated, service_role"
	for _, grant := range []string{"GRANT SELECT", "IN SCHEMA public GRANT INSERT, UPDATE, DELETE", "GRANT ALL"} {
		db.Exec(defaults + grant + toAll) // they add up
		for way, create := range map[string]func(){
			"Migrate":    func() { require.NoError(t, c.Migrate(testlock.Long(t), db.URL())) },
			"DDL":        func() { db.ExecAsOwner(ddl) },
			"Migrations": func() { db.ExecAsOwner(strings.Join(steps, "\n")) },
		} {
			create()
			require.Equal(t, []string{"service_role"}, grantees(db), "%s after %s", way, grant)
			db.Exec("DROP TABLE " + db.Strings(`SELECT string_agg(oid::regclass::text, ', ') FROM pg_class
				WHERE relname LIKE 'fencelock%' AND relkind = 'r'`)[0])
		}
	}
}

func (c Client) migrateNeedsPLpgSQLOnlyForADataAPI(t *testing.T, _ *testserver.Postgres) {
	ctx, db := testlock.Long(t), testserver.StartPostgres(t)
	db.Exec("REVOKE ALL ON LANGUAGE plpgsql FROM PUBLIC; REVOKE ALL ON pg_roles FROM PUBLIC")
	require.NoError(t, c.Migrate(ctx, db.URL()))
	testlock.Cycle(t, c.Lease(t, db.URL()), "n")

	for _, role := range []string{"anon", "anonymous", "authenticated"} {
		db.Exec("CREATE ROLE " + role)
		require.NoError(t, c.Migrate(ctx, db.URL()), "the tables are closed")
		db.Exec("DROP TABLE fencelock_queues")
		require.ErrorContains(t, c.Migrate(ctx, db.URL()), "plpgsql")
		require.Empty(t, db.Strings("SELECT 1 FROM pg_class WHERE relname = 'fencelock_queues'"), "it might be open")
		db.Exec("DROP ROLE " + role)
		require.NoError(t, c.Migrate(ctx, db.URL()))
	}
}

// The service runs as authenticated, and keeps working through the upgrade step and Migrate.
func (c Client) oldTablesAreClosedToADataAPI(t *testing.T, _ *testserver.Postgres) {
	db := startDataAPI(t)
	createTables(t, db)
	db.Exec("ALTER DEFAULT PRIVILEGES FOR ROLE fencelock GRANT ALL ON TABLES TO anon, authenticated")
	db.Exec("GRANT ALL ON " + ourTables + " TO anon, authenticated")
	service := urlOfRole(t, db, "authenticated")
	require.NoError(t, c.Migrate(testlock.Long(t), service), "only the owner can revoke")

	var jobs atomic.Int64
	var workers sync.WaitGroup
	running, stop := context.WithCancel(t.Context())
	defer workers.Wait()
	defer stop()
	locker := c.Lease(t, service)
	for i := range 4 {
		with, name := c.open(t, service), fmt.Sprint(i%2)
		job := func(ctx context.Context, token fencelock.Token) error { return with(ctx, name, token, statements()) }
		workers.Go(func() {
			for running.Err() == nil && assert.NoError(t, fencelock.WithLock(t.Context(), locker, name, job)) {
				jobs.Add(1)
			}
		})
	}
	ddl, err := pg.DDL()
	require.NoError(t, err)
	for _, step := range []func(){
		func() {},
		func() { db.ExecAsOwner(upgradeGrants) },
		func() {
			require.NoError(t, c.Migrate(testlock.Long(t), db.URL()))
			require.Equal(t, []string{"authenticated"}, grantees(db))
		},
		func() { db.ExecAsOwner(ddl) },
	} {
		step()
		before := jobs.Load()
		testlock.Eventually(t, func() bool { return jobs.Load() > before+20 || t.Failed() }, "the jobs go on")
	}
	require.Equal(t, []string{"authenticated"}, grantees(db))
}
