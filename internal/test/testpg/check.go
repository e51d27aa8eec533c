package testpg

import (
	"context"
	"crypto/rand"
	"database/sql"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/pg"
	"github.com/fencelock/fencelock/pg/pgsql"
)

// Open returns a Locker on a pool of its own. Both end with the test.
type Open func(t testing.TB, url string, opts ...fencelock.Option) fencelock.Locker

const (
	ok      = fencelock.LevelOK
	unknown = fencelock.LevelUnknown
	warning = fencelock.LevelWarning
	failure = fencelock.LevelFailure
)

// RunCheck tests the Check and List of a kind of Locker, on servers that are set up wrongly.
func RunCheck(t *testing.T, open Open) {
	for name, test := range map[string]func(*testing.T){
		"FixesOfPersistenceLast": open.fixesOfPersistenceLast,
		"Tables":                 open.findsTables,
		"Rights":                 open.findsRights,
		"DataAPI":                open.findsADataAPI,
		"RowSecurity":            open.findsRowSecurity,
		"PolicyStopsNoService":   open.printsAPolicyThatStopsNoService,
		"SchemasAndOldRows":      open.findsSchemasAndOldRows,
		"FixesOfFailoverLast":    open.fixesOfFailoverLast,
		"PromotedStandby":        open.asksFirstWhetherTheStandbyWasPromoted,
		"SeveralStandbys":        open.findsSeveralStandbys,
		"LogicalConsumer":        open.findsALogicalConsumer,
		"Archiver":               open.takesNoArchiverForAStandby,
		"UnlistedSender":         open.triesOutAnUnlistedSender,
		"LogWithoutPgpool":       open.asksForPgpoolOnlyIfThereMayBeAStandby,
		"Version":                open.findsVersion,
		"Refusals":               open.reportsRefusals,
		"OneCutConnection":       open.oneCutConnectionIsNoFailure,
		"FiftyAtOnce":            open.fiftyChecksFitIntoADefaultServer,
		"ListPages":              open.listsPageByPage,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t)
		})
	}
}

func (open Open) check(t testing.TB, address string, opts ...fencelock.Option) testlock.Findings {
	t.Helper()
	return testlock.Check(t, open(t, address, opts...))
}

var statementInFix = regexp.MustCompile(`BEGIN;.* COMMIT;|(ALTER|CREATE|GRANT|REVOKE|SELECT) [^;]*;`)

// apply runs the statements of a fix as a superuser, each by itself as with psql -c.
func apply(t testing.TB, db *testserver.Postgres, f fencelock.Finding) {
	t.Helper()
	statements := statementInFix.FindAllString(f.Fix, -1)
	require.NotEmpty(t, statements, f)
	for _, s := range statements {
		db.Exec(s)
	}
}

// follow runs the statements of a page's steps as a superuser, and returns their rows. It replaces
// the page's examples by the given standby, and by the test's role and database.
func follow(db *testserver.Postgres, standby string, steps ...string) (rows []string) {
	ours := strings.NewReplacer(`2 ("east", "west")`, `1 ("`+standby+`")`, "app IN DATABASE shop", "fencelock IN DATABASE fencelock")
	for _, code := range testserver.CodeSpans(strings.Join(steps, "")) {
		if strings.HasSuffix(code, ";") {
			rows = append(rows, db.Strings(ours.Replace(code))...)
		}
	}
	return rows
}

// awaitSetting waits until new sessions have a setting.
func awaitSetting(t testing.TB, db *testserver.Postgres, name, value string) {
	t.Helper()
	testlock.Eventually(t, func() bool { return db.Strings("SHOW " + name)[0] == value }, name+" is "+value)
}

func setSystem(t testing.TB, db *testserver.Postgres, name, value string) {
	t.Helper()
	db.Exec("ALTER SYSTEM SET " + name + " = '" + value + "'")
	db.Exec("SELECT pg_reload_conf()")
	awaitSetting(t, db, name, value)
}

// addForeignData returns a function that requires the data to be intact.
func addForeignData(t testing.TB, db *testserver.Postgres) (requireIntact func()) {
	db.Exec("CREATE TABLE orders AS SELECT generate_series(1, 1000) AS id")
	return func() {
		t.Helper()
		require.Equal(t, []string{"1000|500500"}, db.Strings("SELECT count(*), sum(id) FROM orders"))
	}
}

func (open Open) fixesOfPersistenceLast(t *testing.T) {
	db := testserver.StartPostgres(t)
	createTables(t, db)
	requireIntact := addForeignData(t, db)
	for _, setting := range []string{"fsync", "full_page_writes"} {
		setSystem(t, db, setting, "off")
		follow(db, "", testserver.Steps(t, open.check(t, db.URL()).Require(t, "persistence", warning, setting+" is off").Fix)...)
		awaitSetting(t, db, setting, "on")
	}
	// A release does not wait for the disk, so after the crash below, the last slot may be taken again.
	require.Equal(t, []string{"2|0"}, db.Strings("SELECT count(*), count(owner) FROM fencelock_locks"), "the records of two checks")
	if !testing.Short() {
		db.Restart()
	}
	requireIntact()
	all := open.check(t, db.URL())
	all.RequireOnly(t)
	for id := range strings.FieldsSeq("trial version read-only persistence failover pool pooler schemas tables rights prune") {
		all.Require(t, id, ok)
	}
	require.Len(t, all, 11)
}

func (open Open) findsTables(t *testing.T) {
	db := newDatabase(t)
	all := open.check(t, db.URL(), pg.TablePrefix("missing_"))
	all.Require(t, "tables", failure, "fencelock migrate")
	all.Require(t, "trial", unknown, "tables")

	l := open(t, db.URL())
	db.Exec("INSERT INTO fencelock_fences VALUES ('k', 'k', 7, 0); ALTER TABLE fencelock_fences SET UNLOGGED")
	apply(t, db, testlock.Check(t, l).Require(t, "tables", warning, "unlogged"))
	for _, table := range []string{"fencelock_fences", "fencelock_locks"} {
		db.Exec("ALTER TABLE " + table + " DROP CONSTRAINT " + table + "_pkey")
		db.Exec("CREATE UNIQUE INDEX ON " + table + " (key, name)")
		apply(t, db, testlock.Check(t, l).Require(t, "tables", failure, "primary key", table))
	}
	testlock.Check(t, l).Require(t, "tables", ok)
	require.Equal(t, []string{"7"}, db.Strings("SELECT claimed FROM fencelock_fences"))

	db.Exec("DROP TABLE fencelock_fences")
	testlock.Check(t, l).Require(t, "tables", warning, "missing")
	db.Exec("ALTER TABLE fencelock_locks DROP COLUMN cancelled")
	testlock.Check(t, l).Require(t, "tables", failure, "earlier format")
}

func (open Open) findsRights(t *testing.T) {
	db, role := newDatabase(t), "weak_"+strings.ToLower(rand.Text())
	db.Exec("CREATE ROLE " + role + " LOGIN; CREATE SCHEMA closed")
	t.Cleanup(func() { db.Exec("DROP OWNED BY " + role + "; DROP ROLE " + role) })
	address, err := url.Parse(db.URL())
	require.NoError(t, err)
	address.User = url.UserPassword(role, "a-secret")
	l := open(t, address.String())
	db.Exec("GRANT SELECT, INSERT, UPDATE ON fencelock_fences TO " + role)
	all := testlock.Check(t, l)
	require.NotContains(t, fmt.Sprint(all), "a-secret")
	require.NotContains(t, fmt.Sprint(all), "locks do not work")
	all.Require(t, "trial", unknown, "rights")
	all.Require(t, "tables", ok)
	apply(t, db, all.Require(t, "rights", failure, "may fence", "fencelock_locks"))
	all = testlock.Check(t, l)
	all.Require(t, "rights", ok, role)
	all.Require(t, "trial", ok)
	db.Exec("REVOKE UPDATE ON fencelock_fences FROM " + role)
	testlock.Check(t, l).Require(t, "rights", warning, "fence")

	apply(t, db, open.check(t, address.String(), pg.Schema("closed")).Require(t, "rights", failure, "GRANT USAGE"))
	open.check(t, address.String(), pg.Schema("closed")).Require(t, "tables", failure, "missing")
}

func (open Open) findsSchemasAndOldRows(t *testing.T) {
	db := newDatabase(t)
	db.Exec(`CREATE SCHEMA staging; CREATE TABLE staging.fencelock_locks (LIKE fencelock_locks);
		INSERT INTO fencelock_locks (key, name) SELECT sha256(n::text::bytea), n FROM generate_series(1, 1500) n`)
	all := open.check(t, db.URL())
	require.NotContains(t, all.Require(t, "schemas", warning, "public, staging").Fix, "drop", "they may guard data")
	all.Require(t, "prune", warning, "1500")
	db.Exec("DELETE FROM fencelock_locks WHERE token = 0")
	all = open.check(t, db.URL(), pg.Schema("public"))
	all.Require(t, "schemas", ok, "public")
	all.Require(t, "prune", ok, "delete 0")
}

// A function of ours stands in for an old server: it comes before pg_catalog on the search_path.
func (open Open) findsVersion(t *testing.T) {
	db := newDatabase(t)
	db.Exec(`CREATE FUNCTION current_setting(name text) RETURNS text LANGUAGE sql AS
		$$ SELECT CASE name WHEN 'server_version_num' THEN '130022' ELSE pg_catalog.current_setting(name) END $$`)
	open.check(t, db.URL()+"&search_path=public,pg_catalog").Require(t, "version", failure, "PostgreSQL 13")
}

func (open Open) reportsRefusals(t *testing.T) {
	db := newDatabase(t)
	db.Exec("REVOKE SELECT ON pg_stat_replication FROM PUBLIC")
	all := open.check(t, db.URL())
	all.Require(t, "failover", unknown, "permission denied")
	all.Require(t, "tables", ok)

	checker, _ := open(t, strings.Replace(db.URL(), "/fencelock_", "/nowhere_", 1)).(fencelock.Checker)
	_, err := checker.Check(t.Context())
	require.ErrorContains(t, err, "does not exist", "a login that fails is no finding")
}

func (open Open) oneCutConnectionIsNoFailure(t *testing.T) {
	skipIfShort(t)
	db := newDatabase(t)
	r := newRelay(t, db.Addr())
	open.check(t, db.Via(r.addr()))
	for n := len(r.reset(nil)); n > 0; n -= 5 {
		t.Run(fmt.Sprint("request ", n), func(t *testing.T) {
			r.reset(only(n, lostReply))
			checker, _ := open(t, db.Via(r.addr())).(fencelock.Checker)
			findings, _ := checker.Check(testlock.Long(t)) // an error proves nothing, and says so
			require.NotContains(t, fmt.Sprint(findings), failure)
		})
	}
}

func (open Open) fiftyChecksFitIntoADefaultServer(t *testing.T) {
	skipIfShort(t)
	db := testserver.StartPostgres(t, "max_connections=100")
	createTables(t, db)
	var checks sync.WaitGroup
	defer checks.Wait()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	t.Cleanup(cancel)
	db.Exec("ALTER ROLE fencelock CONNECTION LIMIT 0") // so that all have to wait, and begin together
	for range 50 {
		checker, _ := open(t, db.URL()).(fencelock.Checker)
		checks.Go(func() {
			findings, err := checker.Check(ctx)
			findings = slices.DeleteFunc(findings, func(f fencelock.Finding) bool { return f.Level == ok || f.ID == "persistence" })
			assert.NoError(t, err)
			assert.Empty(t, findings)
		})
	}
	testlock.Eventually(t, func() bool { return strings.Contains(db.Log(), "too many connections") }, "a check is refused")
	db.Exec("ALTER ROLE fencelock CONNECTION LIMIT -1")
	checks.Wait()
	testlock.Eventually(t, func() bool {
		return len(db.Strings("SELECT pid FROM pg_stat_activity WHERE usename = 'fencelock'")) <= 50
	}, "each pool keeps one connection, so the server has room for others")
}

func (open Open) listsPageByPage(t *testing.T) {
	db := newDatabase(t)
	db.Exec(`INSERT INTO fencelock_locks (key, name) SELECT sha256(('fencelock/' || n)::bytea), 'fencelock/' || n FROM generate_series(1, 12000) n;
		INSERT INTO fencelock_locks (key, name, owner, expires_at) VALUES
			('foreign', 'fencelock/foreign', gen_random_uuid(), now() + '1h'),
			(sha256('fencelock/expired'), 'fencelock/expired', gen_random_uuid(), now())`)
	r := newRelay(t, db.Addr())
	holder, l := open(t, db.URL(), fencelock.TTL(time.Hour), fencelock.Holder("me")), open(t, db.Via(r.addr()))
	want := map[string]fencelock.Token{}
	for _, offset := range []int{0, 4999, 5000, 12001} { // the ends of the pages
		name := db.Strings(fmt.Sprintf("SELECT substr(name, 11) FROM fencelock_locks ORDER BY key OFFSET %d LIMIT 1", offset))[0]
		want[name] = testlock.Acquire(t, holder, name).Token()
	}
	lister, _ := l.(fencelock.Lister)
	got := map[string]fencelock.Token{}
	for e, err := range lister.List(t.Context(), "") {
		require.NoError(t, err)
		require.NotContains(t, got, e.Name)
		require.Equal(t, "me", e.Holder)
		require.Equal(t, time.UnixMicro(int64(e.Token)), e.Since)
		got[e.Name] = e.Token
	}
	require.Equal(t, want, got)
	require.InDelta(t, 5, len(r.reset(nil)), 2, "three pages, of one or two requests")
}

func (d Driver) checkLooksAtThePool(t *testing.T) {
	server := newDatabase(t)
	check := func(address string, size int) (testlock.Findings, sql.DBStats) {
		db := d.open(t, address)
		l, err := pgsql.NewLease(db)
		l = testlock.Open(t, l, err)
		db.SetMaxOpenConns(size)
		return testlock.Check(t, l), db.Stats()
	}
	all, _ := check(server.URL(), 1)
	all.Require(t, "pool", failure, "SetMaxOpenConns")
	all, stats := check(server.URL(), 2)
	all.Require(t, "trial", ok)
	all.Require(t, "pooler", unknown, "no connection to spare")
	require.Equal(t, 1, stats.OpenConnections, "the other connection was never needed")

	all, _ = check(testserver.PgBouncer(t, server).URL()+d.Pooler, 6)
	all.Require(t, "trial", ok)
	all.Require(t, "pooler", ok, "one piece")
	all, _ = check(testserver.PgBouncer(t, server, "pool_mode=session").URL(), 6)
	all.Require(t, "pooler", ok, "none in transaction mode")

	// PgBouncer 1.21 and later can keep track of named statements, so pgx may have nothing to fear.
	bouncer := testserver.PgBouncer(t, server)
	for _, setting := range bouncer.Console("SHOW CONFIG") {
		if strings.HasPrefix(setting, "max_prepared_statements|") {
			bouncer = testserver.PgBouncer(t, server, "max_prepared_statements=0")
		}
	}
	all, _ = check(bouncer.URL(), 6)
	all.Require(t, "pooler", failure, d.Pooler[1:])
}
