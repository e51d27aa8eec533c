package mysql_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net"
	"sync"
	"testing"
	"time"

	driver "github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/sqlkit"
	"github.com/fencelock/fencelock/internal/testserver"
	"github.com/fencelock/fencelock/mysql"
)

// The session locks, TxLock, the fence and the token sources work with these settings of the server.
func TestServerSettingsDoNotMatterToSessionLocks(t *testing.T) {
	for what, args := range map[string][]string{
		"binlog_format=STATEMENT":            {"--log-bin=binlog", "--server-id=1", "--binlog-format=STATEMENT"},
		"innodb_snapshot_isolation=ON":       {"--loose-innodb-snapshot-isolation=ON"},
		"autocommit=0":                       {"--autocommit=0"},
		"transaction_isolation=SERIALIZABLE": {"--transaction-isolation=SERIALIZABLE"},
	} {
		t.Run(what, func(t *testing.T) {
			s := testserver.StartMySQL(t, append(args, "--max-connections=200")...)
			migrate(t, s)
			for method, open := range sessionMethods {
				t.Run(method, func(t *testing.T) { contendAndFence(t, s, open, method) })
			}
			t.Run("TxLock", func(t *testing.T) { countWithTxLock(t, s) })
			t.Run("fence", func(t *testing.T) { admitAtOnce(t, s) })
			t.Run("tokens", func(t *testing.T) { tokensOfManyPools(t, s) })
			t.Run("Prune", func(t *testing.T) {
				s.Exec("INSERT INTO fencelock_rows (lock_key, name) VALUES ('old', 'old')")
				_, err := mysql.Prune(long(t), dial(t, s.DSN()))
				require.NoError(t, err)
				require.Empty(t, s.Strings("SELECT name FROM fencelock_rows WHERE name = 'old'"))
			})
		})
	}
}

// contendAndFence increments a number under a lock, in a transaction that calls Admit first.
func contendAndFence(t *testing.T, s *testserver.MySQL, newLocker constructor, name string) {
	const processes, rounds = 4, 5
	newCounter(t, s)
	var mu sync.Mutex
	var last fencelock.Token
	var all sync.WaitGroup
	for range processes {
		db := dial(t, s.DSN())
		l := open(t, newLocker, db)
		all.Go(func() {
			for range rounds {
				err := fencelock.WithLock(long(t), l, name, func(ctx context.Context, token fencelock.Token) error {
					mu.Lock()
					if token <= last {
						t.Errorf("token %d after %d", token, last)
					}
					last = token
					mu.Unlock()
					return increment(ctx, db, name, token)
				})
				if err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	all.Wait()
	require.Equal(t, fmt.Sprint(processes*rounds), s.Strings("SELECT n FROM counter")[0])

	l := open(t, newLocker, dial(t, s.DSN()))
	for range 2 {
		lock := acquire(t, l, name)
		status, err := l.Status(long(t), name)
		require.NoError(t, err)
		require.True(t, status.Held)
		require.Equal(t, lock.Token(), status.Token, "the status is not read from an old snapshot")
		release(t, lock)
	}
}

func newCounter(t *testing.T, s *testserver.MySQL) {
	t.Helper()
	s.Exec("DROP TABLE IF EXISTS counter")
	s.Exec("CREATE TABLE counter (n INT NOT NULL) ENGINE = InnoDB")
	inTransaction(t, s, "INSERT INTO counter VALUES (0)")
}

// inTransaction also commits if the server's autocommit is off.
func inTransaction(t *testing.T, s *testserver.MySQL, statement string) {
	t.Helper()
	tx, err := dial(t, s.DSN()).Begin()
	require.NoError(t, err)
	_, err = tx.Exec(statement)
	require.NoError(t, err)
	require.NoError(t, tx.Commit())
}

func increment(ctx context.Context, db *sql.DB, name string, token fencelock.Token) error {
	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback() }()
	fence, err := mysql.NewFence(tx)
	if err != nil {
		return err
	}
	if err := fence.Admit(ctx, name, token); err != nil {
		return err
	}
	return incrementIn(tx)
}

func incrementIn(tx *sql.Tx) error {
	var n int
	if err := tx.QueryRow("SELECT n FROM counter").Scan(&n); err != nil {
		return err
	}
	if _, err := tx.Exec(fmt.Sprintf("UPDATE counter SET n = %d", n+1)); err != nil {
		return err
	}
	return tx.Commit()
}

func countWithTxLock(t *testing.T, s *testserver.MySQL) {
	const processes, rounds = 4, 5
	newCounter(t, s)
	var all sync.WaitGroup
	for range processes {
		db := dial(t, s.DSN())
		all.Go(func() {
			for done := 0; done < rounds; {
				tx, err := db.BeginTx(long(t), nil)
				if err != nil {
					t.Error(err)
					return
				}
				if _, err = mysql.TxLock(long(t), tx, "count"); err == nil {
					err = incrementIn(tx)
				}
				_ = tx.Rollback()
				var answer *driver.MySQLError
				switch {
				case err == nil:
					done++
				case errors.As(err, &answer) && answer.Number == 1213: // a deadlock between two that create the row
				default:
					t.Error(err)
					return
				}
			}
		})
	}
	all.Wait()
	require.Equal(t, fmt.Sprint(processes*rounds), s.Strings("SELECT n FROM counter")[0])
}

// admitAtOnce increments a number in transactions that exclude each other only by Admit.
func admitAtOnce(t *testing.T, s *testserver.MySQL) {
	const processes, rounds = 4, 10
	newCounter(t, s)
	db := dial(t, s.DSN())
	var all sync.WaitGroup
	for range processes {
		all.Go(func() {
			for range rounds {
				if err := increment(long(t), db, "fence", 7); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	all.Wait()
	require.Equal(t, fmt.Sprint(processes*rounds), s.Strings("SELECT n FROM counter")[0])

	late, err := db.BeginTx(long(t), &sql.TxOptions{Isolation: sql.LevelRepeatableRead})
	require.NoError(t, err)
	defer func() { _ = late.Rollback() }()
	var n int
	require.NoError(t, late.QueryRow("SELECT n FROM counter").Scan(&n))
	require.NoError(t, increment(long(t), db, "fence", 7))
	fence, err := mysql.NewFence(late)
	require.NoError(t, err)
	require.ErrorIs(t, fence.Admit(long(t), "fence", 8), mysql.ErrReadBefore)
}

// tokensOfManyPools closes each pool after a token, so that nothing stays that was not committed.
func tokensOfManyPools(t *testing.T, s *testserver.MySQL) {
	last := fencelock.Token(0)
	next := func(ahead bool) {
		db := dial(t, s.DSN())
		defer db.Close()
		for _, newSource := range []func(*sql.DB, ...fencelock.Option) (*mysql.Tokens, error){mysql.NewTokens, mysql.NewOptimisticTokens} {
			source, err := newSource(db)
			require.NoError(t, err)
			for range 3 {
				token, err := source.Next(long(t), "n")
				require.NoError(t, err)
				require.Greater(t, token, last)
				last = token
			}
		}
		if ahead { // so that the clock does not hide a token that was not committed
			inTransaction(t, s, "UPDATE fencelock_locks SET token = token + 3600000000 WHERE lock_key = "+keyOf("n"))
			last += 3600000000
		}
	}
	next(true)
	next(false)
	next(false)
}

// A setting of the server or the DSN that ends long statements does not cost a waiter its place. (The tests that run in
// parallel use different names, because GET_LOCK applies to all databases of a server.)
func TestWaitersKeepTheirPlaceInTheQueue(t *testing.T) {
	oneSecond := map[string]string{"max_execution_time": "1000"}
	if testserver.SharedMySQL(t).IsMariaDB() {
		oneSecond = map[string]string{"max_statement_time": "1"}
	}
	for _, c := range []struct {
		what    string
		setting map[string]string
		wait    time.Duration // of the first waiter, before the second one comes
		hold    time.Duration // while both wait
	}{
		{"statements end after a second", oneSecond, 600 * time.Millisecond, 700 * time.Millisecond},
		{"longer than 30 seconds", nil, 15 * time.Second, 17 * time.Second},
	} {
		if c.setting == nil && testing.Short() {
			continue // make test-long runs it
		}
		for method, newLocker := range sessionMethods {
			t.Run(c.what+"/"+method, func(t *testing.T) {
				t.Parallel()
				s := database(t)
				db := dial(t, s.DSN(), func(config *driver.Config) { config.Params = c.setting })
				lock := acquire(t, open(t, newLocker, db), t.Name())
				ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
				defer cancel()
				queued := func(n int) {
					eventually(t, func() bool {
						return len(s.Strings("SELECT ID FROM information_schema.PROCESSLIST WHERE DB = DATABASE() AND STATE = 'User lock'")) == n
					}, "the waiter is in the queue")
				}
				first := waitFor(ctx, open(t, newLocker, db), t.Name())
				queued(1)
				time.Sleep(c.wait)
				second := waitFor(ctx, open(t, newLocker, db), t.Name())
				queued(2)
				time.Sleep(c.hold)
				release(t, lock)
				select {
				case r := <-first:
					require.NoError(t, r.err)
					release(t, r.lock)
					r = <-second
					require.NoError(t, r.err)
					release(t, r.lock)
				case r := <-second:
					t.Errorf("the second waiter got the lock first: %v", r.err)
					release(t, r.lock)
					release(t, (<-first).lock)
				}
			})
		}
	}
}

// A waiter that has left does not make the next TryAcquire fail.
func TestTryAcquireGetsAFreeLockAtOnce(t *testing.T) {
	s := database(t)
	for method, newLocker := range sessionMethods {
		db := dial(t, s.DSN())
		holder, waiter := open(t, newLocker, db), open(t, newLocker, db)
		for range 5 {
			lock := acquire(t, holder, method)
			_, err := waiter.Acquire(long(t), method, fencelock.Wait(50*time.Millisecond))
			require.Error(t, err)                     // ErrHeld, or on a busy machine no answer within the time
			require.NoError(t, waiter.Close(long(t))) // the waiter is certainly gone
			waiter = open(t, newLocker, db)
			release(t, lock)
			lock, err = holder.TryAcquire(long(t), method)
			require.NoError(t, err)
			release(t, lock)
		}
	}
}

// A process that stops between Admit and COMMIT keeps the fence's row locked.
func TestAdmitSaysThatAnotherTransactionIsOpen(t *testing.T) {
	s := database(t)
	admitIn := func(tx *sql.Tx, ctx context.Context, token fencelock.Token) error {
		fence, err := mysql.NewFence(tx)
		require.NoError(t, err)
		return fence.Admit(ctx, "n", token)
	}
	begin := func(db *sql.DB) *sql.Tx {
		tx, err := db.BeginTx(long(t), nil)
		require.NoError(t, err)
		t.Cleanup(func() { _ = tx.Rollback() })
		return tx
	}
	set := func(name, value string) func(*driver.Config) {
		return func(c *driver.Config) { c.Params = map[string]string{name: value} }
	}
	frozen := begin(dial(t, s.DSN()))
	require.NoError(t, admitIn(frozen, long(t), 1))

	err := admitIn(begin(dial(t, s.DSN(), set("innodb_lock_wait_timeout", "1"))), long(t), 2)
	require.ErrorContains(t, err, "1205")
	require.ErrorContains(t, err, "innodb_lock_wait_timeout")
	require.ErrorContains(t, err, "idle_transaction_timeout")

	late := begin(dial(t, s.DSN())) // connecting must not use up the second
	ctx, cancel := context.WithTimeout(long(t), time.Second)
	defer cancel()
	err = admitIn(late, ctx, 2)
	require.ErrorIs(t, err, context.DeadlineExceeded)
	require.ErrorContains(t, err, "idle_transaction_timeout")
	require.NoError(t, frozen.Rollback())

	// With the setting that the error names, the server ends the frozen transaction.
	setting := "wait_timeout"
	if s.IsMariaDB() {
		setting = "idle_transaction_timeout"
	}
	frozen = begin(dial(t, s.DSN(), set(setting, "1")))
	require.NoError(t, admitIn(frozen, long(t), 3))
	require.NoError(t, admitIn(begin(dial(t, s.DSN())), long(t), 4))
}

// A waiter gets no answer until the lock is free. If readTimeout ends its connection, the error says so. A readTimeout of
// more than 30 seconds is long enough.
func TestReadTimeoutEndsLongWaits(t *testing.T) {
	for method, newLocker := range sessionMethods {
		for _, timeout := range []time.Duration{time.Second, 31 * time.Second} {
			if timeout > time.Second && testing.Short() {
				continue // make test-long runs it
			}
			t.Run(fmt.Sprint(method, timeout), func(t *testing.T) {
				t.Parallel()
				s := database(t)
				lock := acquire(t, open(t, newLocker, dial(t, s.DSN())), t.Name())
				waiter := open(t, newLocker, dial(t, s.DSN(), func(c *driver.Config) { c.ReadTimeout = timeout }))
				ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
				defer cancel()
				got := waitFor(ctx, waiter, t.Name())
				if timeout == time.Second {
					require.ErrorContains(t, (<-got).err, "readTimeout")
					release(t, lock)
					return
				}
				select {
				case r := <-got:
					t.Fatalf("%v, %v while another process has the lock", r.lock, r.err)
				case <-time.After(timeout + 3*time.Second):
				}
				release(t, lock)
				r := <-got
				require.NoError(t, r.err)
				release(t, r.lock)
			})
		}
	}
}

// NewAdvisory and NewRow rely on this: the server notices that the process of a waiter has died, although the waiter would
// be allowed to wait for an hour.
func TestServerEndsTheWaitOfADeadProcess(t *testing.T) {
	s := watched(t)
	holder := open(t, mysql.NewAdvisory, dial(t, s.DSN()))
	defer release(t, acquire(t, holder, "n"))
	var socket net.Conn
	db := dial(t, s.DSN(), func(c *driver.Config) {
		c.DialFunc = func(ctx context.Context, network, addr string) (c net.Conn, err error) {
			socket, err = new(net.Dialer).DialContext(ctx, network, addr)
			return socket, err
		}
	})
	failed := make(chan error, 1)
	go func() {
		_, err := db.Exec("SELECT GET_LOCK('" + sqlkit.KeyOf("fencelock/n").Hex() + "', 3600)")
		failed <- err
	}()
	thread := waitingThread(t, s)
	require.NoError(t, socket.Close())
	require.Error(t, <-failed)
	eventually(t, func() bool {
		return len(s.Strings("SELECT 1 FROM information_schema.PROCESSLIST WHERE ID = ?", thread)) == 0
	}, "the server ends the connection")
}

// Only the TTL decides when the server ends a silent session, whatever the server or the DSN sets.
func TestLockSurvivesAShortSilence(t *testing.T) {
	s := database(t)
	settings := map[string]string{"wait_timeout": "1"}
	if s.IsMariaDB() {
		settings["idle_transaction_timeout"] = "1"
	}
	for method, newLocker := range sessionMethods {
		p := testserver.NewProxy(t, s.Addr())
		db := dial(t, s.Via(p.Addr()), func(c *driver.Config) { c.Params = settings })
		lock := acquire(t, open(t, newLocker, db), method+"silence")
		p.Freeze(testserver.Both)
		select {
		case <-lock.Lost():
		case <-time.After(2500 * time.Millisecond):
		}
		p.Heal()
		release(t, lock)
	}
}
