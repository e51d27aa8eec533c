package mysql_test

import (
	"context"
	"database/sql"
	sqldriver "database/sql/driver"
	"fmt"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	driver "github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/mysql"
)

// check uses a Prefix of its own, because the names of session locks belong to the whole server.
func check(t *testing.T, style constructor, db *sql.DB, opts ...fencelock.Option) testlock.Findings {
	t.Helper()
	return testlock.Check(t, open(t, style, db, append(opts, fencelock.Prefix(t.Name()))...))
}

var statementInFix = regexp.MustCompile(`(SET|GRANT|ALTER|CREATE|INSERT|RENAME) [^;]*;`)

// apply does what a fix says. An administrator's session has another database than the service.
func apply(t *testing.T, s *testserver.MySQL, fix string) {
	t.Helper()
	statements := statementInFix.FindAllString(fix, -1)
	require.NotEmpty(t, statements, fix)
	admin := s.NewDatabase(t)
	for _, statement := range statements {
		admin.Exec(statement)
	}
}

// follow runs the statements of a page's steps, adds their options to the option file, and returns
// the rows. It leaves out the items for the other kind of server.
func follow(s *testserver.MySQL, steps ...string) (rows []string) {
	other := "MariaDB:"
	if s.IsMariaDB() {
		other = "MySQL:"
	}
	const item = "\n   - "
	for text := range strings.SplitSeq(strings.Join(steps, item), item) {
		for _, code := range testserver.CodeSpans(text) {
			switch {
			case strings.HasPrefix(text, other):
			case strings.HasSuffix(code, ";"):
				rows = append(rows, s.Strings(code)...)
			case strings.Contains(code, "="):
				s.AddOption(code)
			}
		}
	}
	return rows
}

// addForeignData returns a function that requires the data to be intact.
func addForeignData(t *testing.T, s *testserver.MySQL) (requireIntact func()) {
	s.Exec("CREATE TABLE orders (id INT PRIMARY KEY)")
	s.Exec("INSERT INTO orders VALUES (1), (2), (3)")
	return func() {
		t.Helper()
		require.Equal(t, []string{"1", "2", "3"}, s.Strings("SELECT id FROM orders ORDER BY id"))
	}
}

const (
	isOK      = fencelock.LevelOK
	isUnknown = fencelock.LevelUnknown
	isWarning = fencelock.LevelWarning
	isFailure = fencelock.LevelFailure
)

func TestCheckOfAServerOfItsOwn(t *testing.T) {
	t.Parallel()
	s := testserver.StartMySQL(t, "--innodb-flush-log-at-trx-commit=1")
	require.NoError(t, mysql.Migrate(long(t), dial(t, s.DSN())))
	config, err := driver.ParseDSN(s.DSN())
	require.NoError(t, err)
	leastPrivilege(t, s, config)
	db := dial(t, config.FormatDSN())

	for style, create := range styles {
		r := check(t, create, db)
		r.RequireOnly(t)
		for id := range strings.FieldsSeq("trial version session persistence read-only cluster pool tables rights triggers prune schemas failover") {
			r.Require(t, id, isOK)
		}
		assert.Equal(t, style != "lease", r.Levels()["pooler"] == isOK)
	}
	require.Len(t, s.Strings("SELECT name FROM fencelock_locks"), 2, "checks use the same names again")

	s.Exec("DELETE FROM fencelock_locks")
	s.Exec("SET GLOBAL read_only = ON")
	admin := dial(t, s.DSN(), func(c *driver.Config) { c.User = "root" }) // who may write all the same
	for _, create := range styles {
		for _, pool := range []*sql.DB{admin, db} {
			r := check(t, create, pool)
			require.Empty(t, s.Strings("SELECT name FROM fencelock_locks"))
			r.Require(t, "read-only", isFailure, "primary")
			r.RequireOnly(t, "failure read-only", "unknown trial")
		}
	}
}

func TestFixesOfPersistenceSurviveARestart(t *testing.T) {
	t.Parallel()
	s := testserver.StartMySQL(t, "--log-bin=binlog", "--server-id=1")
	migrate(t, s)
	requireIntact := addForeignData(t, s)
	persistence := func(level fencelock.Level, text string) (fix string) {
		return check(t, mysql.NewLease, dial(t, s.DSN())).Require(t, "persistence", level, text).Fix
	}
	follow(s, testserver.Steps(t, persistence(isWarning, "innodb_flush_log_at_trx_commit is 2"))...)
	s.Exec("SET GLOBAL sync_binlog = 0")
	follow(s, testserver.Steps(t, persistence(isWarning, "sync_binlog is 0"))...)
	persistence(isOK, "")
	if testing.Short() {
		return
	}
	s.Restart()
	requireIntact()
	persistence(isOK, "")
}

func TestCheckFindsMissingPrimaryKeys(t *testing.T) {
	t.Parallel()
	s := database(t)
	db := dial(t, s.DSN())
	for _, table := range []string{"fencelock_locks", "fencelock_rows", "fencelock_fences"} {
		s.Exec("ALTER TABLE " + table + " DROP PRIMARY KEY, ADD KEY (lock_key)")
	}
	// Without the key, each write has added a row.
	s.Exec("INSERT INTO fencelock_locks (lock_key, name, token) VALUES ('k', 'k', 5), ('k', 'k', 9), ('k', 'k', 7)")
	s.Exec("INSERT INTO fencelock_rows (lock_key, name) VALUES ('k', 'k'), ('k', 'k')")
	s.Exec("INSERT INTO fencelock_fences (lock_key, name, claimed, written) VALUES ('k', 'k', 5, 5), ('k', 'k', 9, 0), ('k', 'k', 7, 7)")
	for _, table := range []string{"fencelock_locks", "fencelock_rows", "fencelock_fences"} {
		apply(t, s, check(t, mysql.NewLease, db).Require(t, "tables", isFailure, "primary key", table).Fix)
	}
	require.Equal(t, []string{"9|9|7"}, s.Strings("SELECT token, claimed, written FROM fencelock_locks, fencelock_rows, fencelock_fences"))
	r := check(t, mysql.NewLease, db)
	r.Require(t, "tables", isOK)
	r.Require(t, "trial", isOK)
}

func TestCheckOfTheTables(t *testing.T) {
	t.Parallel()
	empty := testserver.SharedMySQL(t).NewDatabase(t)
	for _, create := range styles {
		r := check(t, create, dial(t, empty.DSN()))
		r.Require(t, "tables", isFailure, "fencelock migrate")
		r.Require(t, "trial", isUnknown, "tables")
		assert.NotContains(t, fmt.Sprint(r), "does not tell", "one cause gives one finding")
	}
	check(t, mysql.NewLease, dial(t, format1(t).DSN())).Require(t, "tables", isFailure, "earlier format")

	s := database(t)
	db := dial(t, s.DSN())
	s.Exec("ALTER TABLE fencelock_fences ENGINE = MyISAM")
	r := check(t, mysql.NewLease, db)
	apply(t, s, r.Require(t, "tables", isFailure, "fencelock_fences").Fix)

	s.Exec("CREATE TABLE digits (d INT)")
	s.Exec("INSERT INTO digits VALUES (0), (1), (2), (3), (4), (5), (6), (7), (8), (9)")
	s.Exec("INSERT INTO fencelock_locks (lock_key, name) SELECT CONCAT(a.d, b.d, c.d), 'old' FROM digits a, digits b, digits c")
	r = check(t, mysql.NewLease, db)
	r.Require(t, "tables", isOK)
	r.Require(t, "prune", isWarning, "1000 names")

	s.Exec("DROP TABLE fencelock_locks")
	s.Exec("CREATE TABLE fencelock_locks (id INT)")
	check(t, mysql.NewLease, db).Require(t, "tables", isFailure, "TablePrefix")
}

func TestCheckOfSeveralDatabases(t *testing.T) {
	t.Parallel()
	s, _ := database(t), database(t)
	db, pinned := dial(t, s.DSN()), s.Strings("SELECT DATABASE()")[0]+".fencelock_"
	check(t, mysql.NewLease, db).Require(t, "schemas", isUnknown, fmt.Sprintf("TablePrefix(%q)", pinned))
	r := check(t, mysql.NewLease, db, mysql.TablePrefix(pinned))
	r.Require(t, "schemas", isOK)
	r.Require(t, "tables", isOK)
	check(t, mysql.NewAdvisory, db, mysql.TablePrefix(pinned)).Require(t, "schemas", isUnknown, "fencelock.Prefix", "--prefix")
}

func TestCheckOfTheRights(t *testing.T) {
	t.Parallel()
	s := database(t)
	config, err := driver.ParseDSN(s.DSN())
	require.NoError(t, err)
	leastPrivilege(t, s, config)
	for _, c := range []struct {
		revoke, style string
		level         fencelock.Level
	}{
		{"SELECT ON fencelock_locks", "lease", isFailure}, {"INSERT ON fencelock_locks", "advisory", isFailure},
		{"UPDATE ON fencelock_rows", "row", isFailure}, {"UPDATE ON fencelock_rows", "lease", isWarning},
		{"INSERT ON fencelock_fences", "lease", isWarning}, {"SELECT ON fencelock_fences", "lease", isWarning},
	} {
		s.Exec("REVOKE " + c.revoke + " FROM " + config.User)
		r := check(t, styles[c.style], dial(t, config.FormatDSN()))
		apply(t, s, r.Require(t, "rights", c.level, strings.Fields(c.revoke)[2]).Fix)
		assert.Equal(t, c.level == isWarning, r.Levels()["trial"] == isOK, c)
		assert.NotContains(t, fmt.Sprint(r), "denied", "one cause gives one finding")
	}
	s.Exec("REVOKE DELETE ON fencelock_fences FROM " + config.User)
	check(t, mysql.NewLease, dial(t, config.FormatDSN())).Require(t, "rights", isOK, "DELETE")
}

func TestCheckOfTriggers(t *testing.T) {
	t.Parallel()
	s := database(t)
	db := dial(t, s.DSN())
	audit("fences", "rows")(t, s, nil)
	check(t, mysql.NewLease, db).Require(t, "triggers", isOK)
	s.Exec("CREATE TRIGGER stamp BEFORE UPDATE ON fencelock_fences FOR EACH ROW SET NEW.name = UUID()")
	check(t, mysql.NewLease, db).Require(t, "triggers", isUnknown, "stamp")

	s.Exec("CREATE TRIGGER log AFTER UPDATE ON fencelock_locks FOR EACH ROW INSERT INTO audit (name) VALUES (NEW.name)")
	config, err := driver.ParseDSN(s.DSN())
	require.NoError(t, err)
	leastPrivilege(t, s, config) // this user need not see the trigger
	db = dial(t, config.FormatDSN())
	r := check(t, mysql.NewLease, db)
	r.Require(t, "triggers", isWarning, "fencelock_locks")
	r.Require(t, "trial", isOK)
	check(t, mysql.NewAdvisory, db).Require(t, "triggers", isFailure, "fencelock_locks")
}

func TestCheckOfTheSessions(t *testing.T) {
	t.Parallel()
	s := database(t)
	check(t, mysql.NewLease, dial(t, s.DSN(), params("completion_type='CHAIN'"))).Require(t, "session", isFailure, "completion_type=0")
	check(t, mysql.NewLease, dial(t, s.DSN(), params("autocommit=0"))).Require(t, "session", isOK, "round trips")
	readOnly := dial(t, s.DSN(), func(c *driver.Config) { readOnlySessions(t, s, c) })
	check(t, mysql.NewLease, readOnly).Require(t, "read-only", isFailure, "read_only=0")

	l := open(t, mysql.NewLease, dial(t, s.DSN(), func(c *driver.Config) { c.Passwd = "s3cret" }))
	_, err := l.Check(long(t))
	require.ErrorContains(t, err, "Access denied")
	require.NotContains(t, err.Error(), "s3cret")
}

// The proxy is a stand-in, which gives each statement to a new session.
func TestCheckFindsAProxyThatSwitchesSessions(t *testing.T) {
	t.Parallel()
	db, sp := spyOn(t, database(t).DSN())
	sp.set(func(c *spyConn, text string, send func() error) error {
		if strings.Contains(text, "CONNECTION_ID()") {
			other, err := sp.Connector.Connect(context.Background())
			if err != nil {
				return err
			}
			_ = c.Close()
			c.driverConn = other.(driverConn)
		}
		return send()
	})
	r := check(t, mysql.NewAdvisory, db)
	r.Require(t, "pooler", isFailure, "NewLease")
	r.Require(t, "trial", isUnknown, "pooler")
}

// The servers are stand-ins: MariaDB can be told what to call its version.
func TestCheckOfTheVersion(t *testing.T) {
	t.Parallel()
	if testing.Short() || !testserver.SharedMySQL(t).IsMariaDB() {
		t.Skip("long, and needs MariaDB")
	}
	for version, level := range map[string]fencelock.Level{
		"10.5.29-MariaDB": isFailure, "5.7.44-log": isFailure, "8.0.11-TiDB-v8.5.0": isUnknown, "10.6.0-MariaDB": isOK,
	} {
		t.Run(version, func(t *testing.T) {
			s := testserver.StartMySQL(t, "--version="+version)
			findings := check(t, mysql.NewLease, dial(t, s.DSN()))
			findings.Require(t, "version", level, version)
			if level == isFailure {
				findings.Require(t, "version", level, "MariaDB 10.11")
			}
		})
	}
}

func TestCheckDoesNotStarveASmallPool(t *testing.T) {
	t.Parallel()
	s := database(t)
	for style, create := range styles {
		db := dial(t, s.DSN())
		l := open(t, create, db, fencelock.Prefix(t.Name()))
		db.SetMaxOpenConns(1)
		testlock.Check(t, l).Require(t, "pool", isFailure, "SetMaxOpenConns")

		db.SetMaxOpenConns(2)
		lock := acquire(t, l, "n")
		if r := testlock.Check(t, l); style == "lease" {
			r.Require(t, "trial", isOK)
		} else {
			r.Require(t, "trial", isUnknown, "SetMaxOpenConns(6)")
			db.SetMaxOpenConns(6)
		}

		// The application goes on locking and querying while two checks run.
		var checks sync.WaitGroup
		for range 2 {
			checks.Go(func() {
				findings, err := l.Check(long(t))
				if assert.NoError(t, err) {
					assert.NotEqual(t, isFailure, findings[0].Level, findings[0])
				}
			})
		}
		for range 10 {
			other := acquire(t, l, "other")
			require.NoError(t, db.PingContext(long(t)))
			release(t, other)
		}
		checks.Wait()
		testlock.Check(t, l).Require(t, "trial", isOK)
		release(t, lock)
	}
}

// The application takes and returns connections while Check runs.
func TestTrialFindingSaysWhatHappenedAlthoughThePoolChanges(t *testing.T) {
	t.Parallel()
	trial := func(s *testserver.MySQL, before, after int) testlock.Findings {
		db, spy := spyOn(t, s.DSN())
		db.SetMaxOpenConns(before)
		spy.set(func(_ *spyConn, _ string, send func() error) error {
			db.SetMaxOpenConns(after)
			return send()
		})
		return check(t, mysql.NewAdvisory, db)
	}
	trial(database(t), 4, 5).Require(t, "trial", isUnknown, "not run")
	broken := database(t)
	broken.Exec("ALTER TABLE fencelock_locks ADD CHECK (name NOT LIKE '%/trial')")
	trial(broken, 5, 4).Require(t, "trial", isFailure, "locks do not work")
}

func TestOneCutConnectionIsNoFailureOfCheck(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	t.Parallel()
	s := database(t)
	for style, create := range styles {
		for cut, reached := int64(1), true; reached; cut += 9 {
			db, spy := spyOn(t, s.DSN())
			var requests atomic.Int64
			spy.set(func(c *spyConn, _ string, send func() error) error {
				err := send()
				if requests.Add(1) == cut {
					_ = c.Close()
					return driver.ErrInvalidConn
				}
				return err
			})
			l := open(t, create, db, fencelock.Prefix(t.Name()))
			findings, _ := l.Check(long(t)) // an error proves nothing, and says so
			assert.NotContains(t, fmt.Sprint(findings), isFailure, "%s, request %d", style, cut)
			reached = requests.Load() >= cut
			require.NoError(t, l.Close(long(t)))
			require.NoError(t, db.Close())
		}
	}
}

// refusalCounter counts the connections that the server has refused.
type refusalCounter struct {
	sqldriver.Connector
	refused atomic.Int64
}

func (r *refusalCounter) Connect(ctx context.Context) (sqldriver.Conn, error) {
	c, err := r.Connector.Connect(ctx)
	if err != nil {
		r.refused.Add(1)
	}
	return c, err
}

func TestFiftyChecksFitIntoADefaultServer(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	t.Parallel()
	s := testserver.StartMySQL(t, "--max-connections=151")
	migrate(t, s)
	for style, create := range styles {
		t.Run(style, func(t *testing.T) {
			// At first the server is full, so that all have to wait, and begin together.
			server := &refusalCounter{Connector: connector(t, s.DSN())}
			var others []sqldriver.Conn
			for c, err := server.Connect(long(t)); err == nil; c, err = server.Connect(long(t)) {
				others = append(others, c)
			}
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
			defer cancel()
			var checks sync.WaitGroup
			defer checks.Wait()
			for range 50 {
				db := poolOf(t, server)
				db.SetConnMaxIdleTime(0)
				l := open(t, create, db)
				checks.Go(func() {
					findings, err := l.Check(ctx)
					if assert.NoError(t, err) {
						assert.Equal(t, isOK, findings[0].Level, findings[0])
					}
				})
			}
			eventually(t, func() bool { return server.refused.Load() > 50 }, "the checks are refused")
			for i, c := range others {
				if style == "lease" && i < 80 { // so that the racers have to wait, too
					t.Cleanup(func() { _ = c.Close() })
				} else {
					_ = c.Close()
				}
			}
		})
	}
}
