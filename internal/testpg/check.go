package testpg

import (
	"crypto/rand"
	"database/sql"
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/testlock"
	"github.com/fencelock/fencelock/internal/testserver"
	"github.com/fencelock/fencelock/pg"
	"github.com/fencelock/fencelock/pg/pgsql"
)

// Open returns a Locker on a pool of its own. Both end with the test.
type Open func(t testing.TB, url string, opts ...fencelock.Option) fencelock.Locker

// Findings is the result of a Check, by id.
type Findings map[string]fencelock.Finding

// Check returns the findings of a Locker, which must be complete.
func Check(t testing.TB, l fencelock.Locker) Findings {
	t.Helper()
	checker, ok := l.(fencelock.Checker)
	require.True(t, ok)
	list, err := checker.Check(testlock.Long(t))
	require.NoError(t, err)
	all := Findings{}
	for _, f := range list {
		require.NotContains(t, all, f.ID)
		require.Equal(t, f.Level == fencelock.LevelOK, f.Fix == "", f)
		all[f.ID] = f
	}
	return all
}

// Require fails the test unless a finding has this level, and text in its message or fix.
func (all Findings) Require(t testing.TB, id string, level fencelock.Level, text string) fencelock.Finding {
	t.Helper()
	require.Equal(t, level, all[id].Level, "%s of %q", id, all)
	require.Contains(t, all[id].String(), text)
	return all[id]
}

const (
	ok      = fencelock.LevelOK
	unknown = fencelock.LevelUnknown
	warning = fencelock.LevelWarning
	failure = fencelock.LevelFailure
)

// RunCheck tests the Check and List of a kind of Locker, on servers that are set up wrongly.
func RunCheck(t *testing.T, open Open) {
	for name, test := range map[string]func(*testing.T){
		"ASoundSetUpIsVerified": open.aSoundSetUpIsVerified,
		"Tables":                open.findsTables,
		"Rights":                open.findsRights,
		"SchemasPruneAndFsync":  open.findsSchemasPruneAndFsync,
		"Standbys":              open.findsStandbys,
		"Version":               open.findsVersion,
		"Refusals":              open.reportsRefusals,
		"ListPages":             open.listsPageByPage,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t)
		})
	}
}

func (open Open) aSoundSetUpIsVerified(t *testing.T) {
	db := testserver.StartPostgres(t, "fsync=on")
	createTables(t, db)
	l := open(t, db.URL())
	all := Check(t, l)
	for _, id := range []string{"trial", "version", "read-only", "persistence", "failover", "pool", "pooler", "schemas", "tables", "rights", "prune"} {
		all.Require(t, id, ok, "")
		delete(all, id)
	}
	require.Empty(t, all)
	Check(t, l)
	require.Equal(t, []string{"2|0"}, db.Strings("SELECT count(*), count(owner) FROM fencelock_locks"), "the records of two checks")
}

func (open Open) findsTables(t *testing.T) {
	db := newDatabase(t)
	all := Check(t, open(t, db.URL(), pg.TablePrefix("missing_")))
	all.Require(t, "tables", failure, "Migrate")
	all.Require(t, "trial", failure, "Migrate")

	l := open(t, db.URL())
	db.Exec("ALTER TABLE fencelock_fences SET UNLOGGED")
	db.Exec(Check(t, l).Require(t, "tables", warning, "unlogged").Fix)
	require.Equal(t, []string{"p"}, db.Strings("SELECT relpersistence FROM pg_class WHERE relname = 'fencelock_fences'"))
	db.Exec("DROP TABLE fencelock_fences")
	Check(t, l).Require(t, "tables", warning, "missing")
	db.Exec("ALTER TABLE fencelock_locks DROP COLUMN cancelled")
	Check(t, l).Require(t, "tables", failure, "earlier format")
}

func (open Open) findsRights(t *testing.T) {
	db, role := newDatabase(t), "weak_"+strings.ToLower(rand.Text())
	db.Exec("CREATE ROLE " + role + " LOGIN; CREATE SCHEMA closed")
	t.Cleanup(func() { db.Exec("DROP OWNED BY " + role + "; DROP ROLE " + role) })
	address, err := url.Parse(db.URL())
	require.NoError(t, err)
	address.User = url.UserPassword(role, "a-secret")
	l := open(t, address.String())
	db.Exec("GRANT SELECT, INSERT ON fencelock_locks TO " + role)
	all := Check(t, l)
	require.NotContains(t, fmt.Sprint(all), "a-secret")
	all.Require(t, "trial", failure, "permission denied")
	db.Exec(all.Require(t, "rights", failure, "fencelock_locks").Fix)
	all = Check(t, l)
	all.Require(t, "rights", ok, role)
	all.Require(t, "trial", ok, "")
	db.Exec("REVOKE UPDATE ON fencelock_fences FROM " + role)
	Check(t, l).Require(t, "rights", warning, "fence")

	db.Exec(Check(t, open(t, address.String(), pg.Schema("closed"))).Require(t, "rights", failure, "GRANT USAGE").Fix)
}

func (open Open) findsSchemasPruneAndFsync(t *testing.T) {
	db := newDatabase(t)
	db.Exec(`CREATE SCHEMA staging; CREATE TABLE staging.fencelock_locks (LIKE fencelock_locks);
		INSERT INTO fencelock_locks (key, name) SELECT sha256(n::text::bytea), n FROM generate_series(1, 1500) n`)
	all := Check(t, open(t, db.URL()))
	all.Require(t, "schemas", warning, "public, staging")
	all.Require(t, "prune", warning, "1500")
	if db.Strings("SHOW fsync")[0] == "off" { // as on every server that the tests start
		all.Require(t, "persistence", warning, "fsync")
	}
	db.Exec("DELETE FROM fencelock_locks WHERE token = 0")
	all = Check(t, open(t, db.URL(), pg.Schema("public")))
	all.Require(t, "schemas", ok, "public")
	all.Require(t, "prune", ok, "delete 0")
}

func (open Open) findsStandbys(t *testing.T) {
	skipIfShort(t)
	pair := testserver.PostgresPair(t)
	primary := pair.Primary
	createTables(t, primary)
	pair.WaitSynced()
	standby := open(t, pair.Standby.URL())
	all := Check(t, standby)
	all.Require(t, "read-only", failure, "primary")
	all.Require(t, "trial", failure, "")
	Check(t, open(t, primary.URL())).Require(t, "failover", warning, "synchronous_standby_names")

	primary.Exec("ALTER SYSTEM SET synchronous_standby_names = 'walreceiver'")
	primary.Exec("SELECT pg_reload_conf()")
	testlock.Eventually(t, func() bool { return primary.Strings("SELECT sync_state FROM pg_stat_replication")[0] == "sync" }, "the standby is synchronous")
	l := open(t, primary.URL())
	Check(t, l).Require(t, "failover", ok, "wait for the standby")
	Check(t, open(t, primary.URL()+"&synchronous_commit=local")).Require(t, "failover", warning, "local")

	// A replication connection stands in for a second standby.
	second, err := pgx.Connect(t.Context(), strings.Replace(primary.URL(), "fencelock@", "postgres@", 1)+"&replication=database&application_name=second")
	require.NoError(t, err)
	defer func() { _ = second.Close(t.Context()) }()
	Check(t, l).Require(t, "failover", unknown, "2 standbys")
	primary.Exec("GRANT pg_read_all_stats TO fencelock")
	Check(t, l).Require(t, "failover", warning, "1 of 2 standbys")
}

// A function of ours stands in for an old server: it comes before pg_catalog on the search_path.
func (open Open) findsVersion(t *testing.T) {
	db := newDatabase(t)
	db.Exec(`CREATE FUNCTION current_setting(name text) RETURNS text LANGUAGE sql AS
		$$ SELECT CASE name WHEN 'server_version_num' THEN '130022' ELSE pg_catalog.current_setting(name) END $$`)
	Check(t, open(t, db.URL()+"&search_path=public,pg_catalog")).Require(t, "version", failure, "PostgreSQL 13")
}

func (open Open) reportsRefusals(t *testing.T) {
	db := newDatabase(t)
	db.Exec("REVOKE SELECT ON pg_stat_replication FROM PUBLIC")
	all := Check(t, open(t, db.URL()))
	all.Require(t, "failover", unknown, "permission denied")
	all.Require(t, "tables", ok, "")

	checker, _ := open(t, strings.Replace(db.URL(), "/fencelock_", "/nowhere_", 1)).(fencelock.Checker)
	_, err := checker.Check(t.Context())
	require.ErrorContains(t, err, "does not exist", "a login that fails is no finding")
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
	check := func(address string, size int) (Findings, sql.DBStats) {
		db := d.open(t, address)
		l, err := pgsql.NewLease(db)
		l = testlock.Open(t, l, err)
		db.SetMaxOpenConns(size)
		return Check(t, l), db.Stats()
	}
	all, _ := check(server.URL(), 1)
	all.Require(t, "pool", failure, "SetMaxOpenConns")
	all, stats := check(server.URL(), 2)
	all.Require(t, "trial", ok, "")
	all.Require(t, "pooler", unknown, "no connection to spare")
	require.Equal(t, 1, stats.OpenConnections, "the other connection was never needed")

	all, _ = check(testserver.PgBouncer(t, server).URL()+d.Pooler, 6)
	all.Require(t, "trial", ok, "")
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
