package testpg

import (
	"crypto/rand"
	"net/url"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

// stopAutovacuum is for tests that change a table's grants and then alter it, in one transaction.
// That deadlocks with an ANALYZE which begins in between, because GRANT does not lock the table.
func stopAutovacuum(db *testserver.Postgres) {
	for _, table := range []string{"fencelock_locks", "fencelock_fences", "fencelock_bound"} {
		db.Exec("ALTER TABLE " + table + " SET (autovacuum_enabled = off)")
	}
}

// The names of the roles are fixed, so the test needs a server of its own.
func (open Open) findsADataAPI(t *testing.T) {
	db := testserver.StartPostgres(t)
	createTables(t, db)
	db.Exec(`CREATE ROLE anon; CREATE ROLE authenticated; CREATE ROLE service_role;
		GRANT ALL ON ALL TABLES IN SCHEMA public TO anon, authenticated, service_role`)
	stopAutovacuum(db)
	db.Exec("CREATE ROLE heir LOGIN IN ROLE authenticated")
	ofHeir := open.check(t, urlOfRole(t, db, "heir")).Require(t, "data-api", unknown)
	require.NotContains(t, ofHeir.Fix, "REVOKE", "it would stop the locks of this role")

	l := open(t, db.URL())
	apply(t, db, testlock.Check(t, l).Require(t, "data-api", unknown, "FROM anon, authenticated;"))
	require.Empty(t, db.Strings(`SELECT table_name FROM information_schema.table_privileges
		WHERE grantee = 'anon' AND table_name LIKE 'fencelock%'`))
	testlock.Cycle(t, l, "a")

	db.Exec("GRANT SELECT ON fencelock_fences TO anon; ALTER TABLE fencelock_fences ENABLE ROW LEVEL SECURITY")
	db.Exec("CREATE POLICY service ON fencelock_fences TO service_role USING (true)")
	levels := testlock.Check(t, l).Levels()
	require.NotContains(t, levels, "data-api")
	require.NotContains(t, levels, "row-security", "it does not apply to the owner")

	db.Exec("CREATE POLICY everybody ON fencelock_fences USING (true)")
	testlock.Check(t, l).Require(t, "data-api", unknown, "ON public.fencelock_fences FROM anon;")

	db.Exec("CREATE ROLE staff ROLE anon")
	for _, grantee := range []string{"PUBLIC", "staff"} {
		db.Exec("GRANT ALL ON fencelock_locks TO " + grantee)
		indirect := testlock.Check(t, l).Require(t, "data-api", unknown)
		require.Contains(t, indirect.Message, grantee)
		require.NotContains(t, indirect.Fix, "REVOKE", "another role may rely on this grant")
		db.Exec("REVOKE ALL ON fencelock_locks FROM " + grantee)
	}

	db.Exec(`ALTER ROLE anon LOGIN; GRANT ALL ON ALL TABLES IN SCHEMA public TO anon;
		ALTER TABLE fencelock_locks ENABLE ROW LEVEL SECURITY`)
	ofAnon := open.check(t, urlOfRole(t, db, "anon")).Require(t, "row-security", warning)
	require.NotContains(t, ofAnon.Fix, "CREATE POLICY", "it would open the tables to visitors")
}

// roleWithoutPolicy enables row-level security, and returns the URL of a role that has all grants.
// exec runs statements in which $ stands for that role.
func roleWithoutPolicy(t *testing.T, db *testserver.Postgres) (address string, exec func(string)) {
	stopAutovacuum(db)
	name := "App-" + rand.Text()
	exec = func(s string) { db.Exec(strings.ReplaceAll(s, "$", `"`+name+`"`)) }
	exec(`CREATE ROLE $ LOGIN; GRANT ALL ON ALL TABLES IN SCHEMA public TO $;
		ALTER TABLE fencelock_locks ENABLE ROW LEVEL SECURITY;
		ALTER TABLE fencelock_fences ENABLE ROW LEVEL SECURITY`)
	t.Cleanup(func() { exec("DROP OWNED BY $; DROP ROLE $") })
	return urlOfRole(t, db, name), exec
}

func (open Open) findsRowSecurity(t *testing.T) {
	db := newDatabase(t)
	address, exec := roleWithoutPolicy(t, db)
	exec("ALTER TABLE fencelock_bound ENABLE ROW LEVEL SECURITY") // WithTxLock reads it
	l := open(t, address)
	apply(t, db, testlock.Check(t, l).Require(t, "row-security", warning,
		"fencelock_locks", "fencelock_fences", "fencelock_bound"))
	require.NotContains(t, testlock.Check(t, l).Levels(), "row-security")
	testlock.Cycle(t, l, "a")

	// These policies may be safe, so they must not fail a strict check.
	exec(`ALTER POLICY $ ON fencelock_locks USING (name NOT LIKE '%secret%');
		CREATE POLICY second ON fencelock_fences AS RESTRICTIVE USING (name NOT LIKE '%secret%')`)
	limited := testlock.Check(t, l).Require(t, "row-security", unknown, "fencelock_locks", "fencelock_fences")
	require.NotContains(t, limited.Fix, "CREATE POLICY", "it would show the hidden rows")
}

// While CREATE POLICY waits for a long job, all other jobs wait behind it.
func (open Open) printsAPolicyThatStopsNoService(t *testing.T) {
	db := newDatabase(t)
	address, _ := roleWithoutPolicy(t, db)
	fix := open.check(t, address).Require(t, "row-security", warning).Fix
	ctx := testlock.Long(t)
	owner, err := pgxpool.New(ctx, db.URL())
	require.NoError(t, err)
	defer owner.Close()
	require.NoError(t, pgx.BeginFunc(ctx, owner, func(tx pgx.Tx) error {
		_, failure := tx.Exec(ctx, "LOCK TABLE fencelock_locks IN ROW EXCLUSIVE MODE") // as a long job does
		require.NoError(t, failure)
		_, failure = owner.Exec(ctx, statementInFix.FindString(fix))
		require.ErrorContains(t, failure, "lock timeout")
		return nil
	}))

	rest := open.check(t, address).Require(t, "row-security", warning, "fencelock_locks")
	require.NotContains(t, rest.Fix, "fencelock_fences", "it was committed before the wait")
	apply(t, db, rest)
	testlock.Cycle(t, open(t, address), "a")
}

func urlOfRole(t *testing.T, db *testserver.Postgres, role string) string {
	address, err := url.Parse(db.URL())
	require.NoError(t, err)
	address.User = url.User(role)
	return address.String()
}
