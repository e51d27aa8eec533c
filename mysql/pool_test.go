package mysql_test

import (
	"context"
	"database/sql"
	"fmt"
	"math"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/internal/test/testsql"
	"github.com/fencelock/fencelock/mysql"
)

// With autocommit=0, a process that stops after our statement must not keep the row locked.
func TestAStoppedProcessBlocksNoLeaseWithoutAutocommit(t *testing.T) {
	t.Parallel()
	s := database(t)
	db, sp := spyOn(t, s.DSN(), params("autocommit=0"))
	stopped, resume := make(chan struct{}), make(chan struct{})
	var once sync.Once
	sp.set(func(_ *spyConn, text string, send func() error) error {
		err := send()
		if strings.Contains(text, "lease_token =") {
			once.Do(func() { close(stopped); <-resume })
		}
		return err
	})
	other := open(t, mysql.NewLease, dial(t, s.DSN()))
	cycle(t, other, "n")
	got := waitFor(long(t), open(t, mysql.NewLease, db, fencelock.TTL(time.Second)), "n")
	<-stopped
	next, err := other.Acquire(long(t), "n", fencelock.Wait(ended))
	close(resume)
	require.NoError(t, err)
	release(t, next)
	<-got
}

// Whatever we do on the caller's pool, its connection comes back as it was.
func TestNoTransactionOrSettingStaysInThePool(t *testing.T) {
	t.Parallel()
	s := database(t)
	db := dial(t, s.DSN(), params("autocommit=0&wait_timeout=1234"))
	db.SetMaxOpenConns(1)
	db.SetConnMaxIdleTime(0)
	for what, use := range map[string]func() error{
		"Migrate": func() error { return mysql.Migrate(long(t), db) },
		"Next":    func() error { _, err := newTokens(t, db).Next(long(t), "n"); return err },
		"Prune": func() error {
			s.Exec("INSERT INTO fencelock_rows (lock_key, name) VALUES ('old', 'old')")
			_, err := mysql.Prune(long(t), db)
			return err
		},
	} {
		before := sessionState(t, db)
		require.NoError(t, use(), what)
		require.Equal(t, before, sessionState(t, db), what)
		// An open transaction that has read a table keeps DDL waiting.
		_, err := dial(t, s.DSN(), params("lock_wait_timeout=1")).Exec("ALTER TABLE fencelock_locks COMMENT 'x'")
		require.NoError(t, err, what)
	}
}

// sessionState describes the only connection of db.
func sessionState(t *testing.T, db *sql.DB) (state string) {
	t.Helper()
	require.NoError(t, db.QueryRow("SELECT CONCAT_WS(' ', CONNECTION_ID(), @@autocommit, @@wait_timeout, @@net_read_timeout, @@net_write_timeout"+
		" /*M!100300 , @@idle_transaction_timeout, @@idle_write_transaction_timeout */)").Scan(&state))
	return state
}

// fill leaves n unused connections in the pool.
func fill(t *testing.T, db *sql.DB, n int) {
	t.Helper()
	db.SetConnMaxIdleTime(0)
	for range n {
		c, err := db.Conn(long(t))
		require.NoError(t, err)
		defer c.Close()
	}
}

// After a failover behind a DNS name, new connections lead to the new primary, and those in the pool
// still lead to the old one.
func TestConnectionsToAFormerPrimaryAreNotUsedAgain(t *testing.T) {
	t.Parallel()
	primary, former := database(t), testserver.StartMySQL(t)
	name := primary.Strings("SELECT DATABASE()")[0]
	former.Exec("CREATE DATABASE " + name)
	require.NoError(t, mysql.Migrate(long(t), dial(t, primary.Via(former.Addr()))))
	former.Exec("SET GLOBAL read_only = ON")
	failedOver := func(t *testing.T, dsn string) *sql.DB {
		p := testserver.NewProxy(t, former.Addr())
		db := dial(t, primary.Via(p.Addr()), params(dsn))
		fill(t, db, 5)
		p.RetargetNew(primary.Addr())
		return db
	}
	for _, dsn := range []string{"autocommit=1", "autocommit=0"} {
		for style, create := range styles {
			t.Run(style+" "+dsn, func(t *testing.T) {
				lock, err := open(t, create, failedOver(t, dsn)).TryAcquire(long(t), t.Name())
				require.NoError(t, err)
				_, err = open(t, create, dial(t, primary.DSN())).TryAcquire(long(t), t.Name())
				require.ErrorIs(t, err, fencelock.ErrHeld, "the lock is on the new primary")
				if style != "lease" {
					status, statusErr := open(t, create, failedOver(t, dsn)).Status(long(t), t.Name())
					require.NoError(t, statusErr)
					require.True(t, status.Held)
				}
				release(t, lock)
			})
		}
		_, err := newTokens(t, failedOver(t, dsn)).Next(long(t), "n")
		require.NoError(t, err)
		require.NoError(t, mysql.WithFence(long(t), failedOver(t, dsn), "n", 1, nothing))
	}
	// With this flag, the driver hides the server's error behind driver.ErrBadConn.
	const flag = "rejectReadOnly=true"
	for name, call := range map[string]func(db *sql.DB) error{
		"WithFence":  func(db *sql.DB) error { return mysql.WithFence(long(t), db, "f", 1, nothing) },
		"WithTxLock": func(db *sql.DB) error { return mysql.WithTxLock(long(t), db, "t", nothing) },
		"WithTxLock with Wait": func(db *sql.DB) error {
			return mysql.WithTxLock(long(t), db, "t", nothing, fencelock.Wait(time.Hour))
		},
	} {
		t.Run(name+" "+flag, func(t *testing.T) {
			require.NoError(t, call(failedOver(t, flag)))
			require.Error(t, call(dial(t, primary.Via(former.Addr()), params(flag))), "no primary")
		})
	}
}

// A proxy may give the next statement to another session, and keep ours for another client.
func TestASessionThatIsReplacedHoldsNoLock(t *testing.T) {
	t.Parallel()
	s := database(t)
	// replaceAt moves the connection to a new session before the first statement that contains text.
	replaceAt := func(t *testing.T, sp *spy, text string) {
		var once sync.Once
		sp.set(func(c *spyConn, statement string, send func() error) error {
			if strings.Contains(statement, text) {
				once.Do(func() {
					other, err := sp.Connector.Connect(context.Background())
					require.NoError(t, err)
					_ = c.Close()
					c.driverConn = other.(driverConn)
				})
			}
			return send()
		})
	}
	for method, create := range sessionMethods {
		t.Run(method+" before the lock", func(t *testing.T) {
			db, sp := spyOn(t, s.DSN())
			replaceAt(t, sp, "GET_LOCK('"+lockName(method, t.Name()))
			_, err := open(t, create, db).Acquire(long(t), t.Name())
			require.ErrorContains(t, err, "NewLease")
		})
		t.Run(method+" while it is held", func(t *testing.T) {
			db, sp := spyOn(t, s.DSN())
			lock := acquire(t, open(t, create, db, fencelock.TTL(time.Hour)), t.Name())
			replaceAt(t, sp, "@@global.read_only")
			require.Equal(t, fencelock.SessionGone, lost(t, lock, ended).Reason)
		})
	}
}

// If the pool's connections switch between databases, TablePrefix says where the locks are.
func TestTablePrefixPinsTheDatabase(t *testing.T) {
	t.Parallel()
	home, tenant := database(t), database(t)
	pinned := mysql.TablePrefix(home.Strings("SELECT DATABASE()")[0] + ".fencelock_")
	db := dial(t, home.DSN())
	db.SetConnMaxIdleTime(0)
	lock := acquire(t, open(t, mysql.NewLease, db, pinned), "n")
	_, err := db.Exec("USE " + tenant.Strings("SELECT DATABASE()")[0])
	require.NoError(t, err)
	_, err = open(t, mysql.NewLease, db, pinned).TryAcquire(long(t), "n")
	require.ErrorIs(t, err, fencelock.ErrHeld)
	release(t, lock)
}

// Session locks belong to the server, so only Prefix separates their users.
func TestSessionLocksOfOtherDatabasesAreNotCalledFree(t *testing.T) {
	t.Parallel()
	staging, production := dial(t, database(t).DSN()), dial(t, database(t).DSN())
	for method, create := range sessionMethods {
		name := t.Name() + method
		acquire(t, open(t, create, staging), name)
		l := open(t, create, production)
		_, err := l.TryAcquire(long(t), name)
		require.ErrorIs(t, err, fencelock.ErrHeld)
		status, err := l.Status(long(t), name)
		require.NoError(t, err)
		require.Equal(t, fencelock.Status{Held: true, Waiters: -1}, status, method)
		cycle(t, open(t, create, production, fencelock.Prefix("production/")), name)
	}
}

// With semi-synchronous replication, others can see a commit that still waits for a replica. If the
// attempt loses its connection then, it must not believe the row.
func TestAGrantThatNoReplicaHasConfirmedDoesNotCount(t *testing.T) {
	t.Parallel()
	if !testserver.SharedMySQL(t).IsMariaDB() {
		t.Skip("MySQL shows a commit only after a replica has confirmed it, unless it is told otherwise")
	}
	s := testserver.StartMySQL(t, "--log-bin=binlog", "--server-id=1", "--binlog-format=ROW", "--rpl-semi-sync-master-timeout=600000",
		"--rpl-semi-sync-master-wait-point=AFTER_COMMIT")
	migrate(t, s)
	p := testserver.NewProxy(t, s.Addr())
	l := open(t, mysql.NewLease, dial(t, s.Via(p.Addr())))
	s.Exec("SET GLOBAL rpl_semi_sync_master_enabled = ON")
	defer s.Exec("SET GLOBAL rpl_semi_sync_master_enabled = OFF")
	got := waitFor(long(t), l, "n")
	waiting := func() int { return s.Count("Rpl_semi_sync_master_wait_sessions") }
	eventually(t, func() bool { return waiting() == 1 }, "the grant waits for a replica")
	p.Retarget(s.Addr()) // closes the connections
	eventually(t, func() bool { return waiting() > 1 || len(got) > 0 }, "the attempt goes on")
	if len(got) > 0 {
		require.Error(t, (<-got).err)
	}
}

func TestLongDurationsWork(t *testing.T) {
	t.Parallel()
	db := dial(t, database(t).DSN(), params("sql_mode='STRICT_ALL_TABLES'")) // refuses a timeout that is out of range
	const day = 24 * time.Hour
	for style, create := range styles {
		for _, d := range []time.Duration{30 * day, 100 * 365 * day, math.MaxInt64} {
			name := fmt.Sprint(t.Name(), style, d)
			l := open(t, create, db, fencelock.TTL(d), fencelock.Wait(d), fencelock.Backoff(time.Millisecond, d))
			other := open(t, create, db, fencelock.TTL(d), fencelock.Backoff(d, d))
			lock := acquire(t, l, name)
			require.Greater(t, lock.Valid(), 29*day, name)
			if style != "lease" {
				require.LessOrEqual(t, lock.Valid(), 365*day, "the server ends a silent session after a year")
			}
			_, err := other.Acquire(long(t), name, fencelock.Wait(20*time.Millisecond))
			require.Error(t, err, name)
			release(t, lock)

			lock = acquire(t, l, name, fencelock.MinHold(d))
			release(t, lock)
			_, err = other.TryAcquire(long(t), name)
			require.ErrorIs(t, err, fencelock.ErrHeld, name)
			require.NoError(t, other.Break(long(t), name, lock.Token()), name)
		}
	}
}

func TestRepliesMayTakeATenthOfTheTTL(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	t.Parallel()
	s := database(t)
	const ttl = 5 * time.Second
	var cases []subtest
	for style, create := range styles {
		for _, dsn := range []string{"autocommit=1", "autocommit=0"} {
			cases = append(cases, subtest{style + " " + dsn, func(t *testing.T) {
				p := testserver.NewProxy(t, s.Addr())
				db := dial(t, s.Via(p.Addr()), params(dsn))
				fill(t, db, 3) // a renewal and the release have no time to log in
				testserver.Link{Proxy: p}.Delay(ttl / 10)
				ctx, cancel := context.WithTimeout(t.Context(), 10*ttl)
				defer cancel()
				lock, err := open(t, create, db, fencelock.TTL(ttl)).Acquire(ctx, t.Name())
				require.NoError(t, err)
				select {
				case <-lock.Lost():
					t.Fatal(lock.Err())
				case <-time.After(ttl):
				}
				testsql.ReleaseOnASlowLink(t, lock, p, ttl/10)
			}})
		}
	}
	together(t, cases...)
}
