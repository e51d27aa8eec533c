package mysql_test

import (
	"context"
	"database/sql"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	driver "github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/mysql"
)

// fault is how a statement fails.
type fault struct {
	name    string
	fail    hook
	forGood bool // all later statements fail, too
}

var faults = []fault{
	{name: "error", fail: refuse},
	{name: "deadlock", fail: deadlock},
	{name: "lost reply", fail: loseReply},
	{name: "deadlocks for good", fail: deadlock, forGood: true},
}

func refuse(*spyConn, string, func() error) error {
	return &driver.MySQLError{Number: 1105, Message: "injected"}
}

// deadlock rolls the transaction back, as the server does. Only a statement that locks something can
// be the victim.
func deadlock(c *spyConn, text string, send func() error) error {
	if !strings.Contains(text, "`fencelock_") && !strings.Contains(text, "GET_LOCK") {
		return refuse(c, text, send)
	}
	if _, err := c.driverConn.ExecContext(context.Background(), "ROLLBACK", nil); err != nil {
		return err
	}
	return &driver.MySQLError{Number: 1213, Message: "injected"}
}

func loseReply(c *spyConn, _ string, send func() error) error {
	_ = send()
	_ = c.Close()
	return driver.ErrInvalidConn
}

// trial is one run of an operation, in which one statement fails.
type trial struct {
	*testing.T
	server  *testserver.MySQL
	db      *sql.DB // on which the statement fails
	healthy *sql.DB
	name    string
	last    fencelock.Token // of the name; 0 if it is new

	// failing calls f, and lets the chosen one of its statements fail.
	failing func(f func())
}

// rose checks a token that was returned without an error.
func (t *trial) rose(token fencelock.Token) {
	t.Helper()
	require.Greater(t, token, t.last)
	t.last = token
}

// lockers returns a Locker whose statements fail, and a healthy one. In the end, nothing may be left
// of the first one.
func (t *trial) lockers(style constructor) (faulty, healthy *mysql.Locker) {
	healthy = open(t, style, t.healthy)
	t.Cleanup(func() { t.rose(cycle(t, healthy, t.name, fencelock.Wait(20*time.Second))) })
	return open(t, style, t.db, fencelock.TTL(time.Minute)), healthy
}

// granted checks the outcome of an attempt.
func (t *trial) granted(healthy *mysql.Locker, lock fencelock.Lock, err error) {
	if err != nil {
		return
	}
	t.rose(lock.Token())
	if second, tryErr := healthy.TryAcquire(long(t), t.name); tryErr == nil {
		require.Error(t, lock.Err(), "two holders") // the fault may have hit a ping
		release(t, second)
	} else {
		require.ErrorIs(t, tryErr, fencelock.ErrHeld)
	}
}

var lockerOperations = map[string]func(t *trial, faulty, healthy *mysql.Locker){
	"Acquire": func(t *trial, faulty, healthy *mysql.Locker) {
		var lock fencelock.Lock
		var err error
		t.failing(func() { lock, err = faulty.Acquire(long(t), t.name) })
		require.NotErrorIs(t, err, fencelock.ErrHeld)
		t.granted(healthy, lock, err)
	},
	"Acquire that waits": func(t *trial, faulty, healthy *mysql.Locker) {
		held := acquire(t, healthy, t.name)
		t.rose(held.Token())
		released := make(chan error, 1)
		time.AfterFunc(10*time.Millisecond, func() { released <- held.Release(context.Background()) })
		var lock fencelock.Lock
		var err error
		t.failing(func() { lock, err = faulty.Acquire(long(t), t.name) })
		require.NoError(t, <-released)
		t.granted(healthy, lock, err)
	},
	"TryAcquire of a held lock": func(t *trial, faulty, healthy *mysql.Locker) {
		held := acquire(t, healthy, t.name)
		t.failing(func() {
			_, err := faulty.TryAcquire(long(t), t.name)
			require.Error(t, err)
		})
		release(t, held)
	},
	"TryAny": func(t *trial, faulty, healthy *mysql.Locker) {
		var lock fencelock.Lock
		var err error
		t.failing(func() { lock, err = faulty.TryAny(long(t), t.name) })
		require.NotErrorIs(t, err, fencelock.ErrHeld)
		t.granted(healthy, lock, err)
	},
	"Release": func(t *trial, faulty, _ *mysql.Locker) {
		lock := acquire(t, faulty, t.name)
		t.rose(lock.Token())
		t.failing(func() { _ = lock.Release(briefly(t)) })
	},
	"Release with MinHold": func(t *trial, faulty, _ *mysql.Locker) {
		lock := acquire(t, faulty, t.name, fencelock.MinHold(20*time.Millisecond))
		t.rose(lock.Token())
		t.failing(func() { _ = lock.Release(briefly(t)) })
	},
	"Status": func(t *trial, faulty, healthy *mysql.Locker) {
		held := acquire(t, healthy, t.name)
		t.failing(func() {
			if status, err := faulty.Status(long(t), t.name); err == nil {
				require.True(t, status.Held)
				require.Equal(t, held.Token(), status.Token)
			}
		})
		release(t, held)
	},
	"Break": func(t *trial, faulty, healthy *mysql.Locker) {
		held := acquire(t, healthy, t.name)
		var err error
		t.failing(func() { err = faulty.Break(long(t), t.name, held.Token()) })
		if err == nil {
			cycle(t, faulty, t.name)
		}
		_ = held.Release(long(t))
	},
}

// briefly limits a release, which the engine repeats for as long as the TTL.
func briefly(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	t.Cleanup(cancel)
	return ctx
}

var otherOperations = map[string]func(t *trial){
	"Next":                 func(t *trial) { nextOperation(t, mysql.NewTokens) },
	"optimistic Next":      func(t *trial) { nextOperation(t, mysql.NewOptimisticTokens) },
	"WithFence":            withFenceOperation,
	"WithFence that fails": failingFenceOperation(),
	"Strict that fails":    failingFenceOperation(mysql.Strict()),
	"WithTxLock":           withTxLockOperation(),
	"WithTxLock with Wait": withTxLockOperation(fencelock.Wait(0)),
	"TxLock": func(t *trial) {
		tx := beginToLock(t, t.db)
		var token mysql.TxToken
		var err error
		t.failing(func() { token, err = mysql.TxLock(long(t), tx, t.name, readCommitted) })
		if err == nil {
			t.rose(fencelock.Token(token))
			_, err = open(t, mysql.NewRow, t.healthy).TryAcquire(long(t), t.name)
			require.ErrorIs(t, err, fencelock.ErrHeld, "the transaction has the lock")
		}
	},
	"Admit": func(t *trial) {
		var err error
		t.failing(func() { err = admitOnce(long(t), t.db, t.name, t.last+10) })
		require.NotErrorIs(t, err, fencelock.ErrStale)
		if err == nil {
			require.ErrorIs(t, admitOnce(long(t), t.healthy, t.name, t.last+9), fencelock.ErrStale)
		}
	},
	"Admit of a stale token": func(t *trial) {
		require.NoError(t, admitOnce(long(t), t.healthy, t.name, t.last+10))
		t.failing(func() { require.Error(t, admitOnce(long(t), t.db, t.name, t.last+9)) })
	},
	"StaleOrMissing": func(t *trial) {
		tx := begin(t, t.db)
		t.failing(func() { require.Error(t, mysql.StaleOrMissing(long(t), tx, t.name, 1, "SELECT 2")) })
	},
	"Prune": func(t *trial) {
		t.server.Exec("REPLACE fencelock_locks (lock_key, name) VALUES ('old', 'old')")
		t.server.Exec("REPLACE fencelock_rows (lock_key, name) VALUES ('old', 'old')")
		var err error
		t.failing(func() { _, err = mysql.Prune(long(t), t.db) })
		if err == nil {
			require.Empty(t, t.server.Strings("SELECT 1 FROM fencelock_locks WHERE name = 'old' UNION SELECT 1 FROM fencelock_rows WHERE name = 'old'"))
		}
	},
}

func nextOperation(t *trial, newSource func(*sql.DB, ...fencelock.Option) (*mysql.Tokens, error)) {
	source, err := newSource(t.db)
	require.NoError(t, err)
	var token fencelock.Token
	t.failing(func() { token, err = source.Next(long(t), t.name) })
	if err == nil {
		t.rose(token)
		require.Equal(t, []string{fmt.Sprint(int64(token))}, t.server.Strings("SELECT token FROM fencelock_locks WHERE lock_key = "+keyOf(t.name)))
	}
}

// Whichever statement of an operation fails, the result is an error or a correct outcome.
func TestFailEachStatement(t *testing.T) {
	t.Parallel()
	s := database(t)
	for what, operation := range otherOperations {
		t.Run(what, func(t *testing.T) { failEachStatement(t, s, operation) })
	}
	for style, create := range styles {
		for what, operation := range lockerOperations {
			// The two kinds of session locks differ only in how they acquire and release.
			if testing.Short() && style != "lease" && what != "Acquire" && what != "Release" {
				continue
			}
			t.Run(style+" "+what, func(t *testing.T) {
				failEachStatement(t, s, func(t *trial) {
					faulty, healthy := t.lockers(create)
					operation(t, faulty, healthy)
				})
			})
		}
	}
}

// failEachStatement runs an operation with each fault in its first statement, then in its second one,
// and so on. With -short it does so only for new names and with autocommit.
func failEachStatement(t *testing.T, s *testserver.MySQL, operation func(*trial)) {
	healthy := dial(t, s.DSN())
	for _, variant := range []string{"new name", "known name", "autocommit=0"} {
		for _, f := range faults {
			if variant != "new name" && f.forGood || testing.Short() && (variant != "new name" || f.forGood) {
				continue
			}
			for n, reached := int64(1), true; reached && !t.Failed(); n++ {
				reached = false
				t.Run(fmt.Sprint(variant, ", ", f.name, " ", n), func(t *testing.T) {
					tr := &trial{T: t, server: s, healthy: healthy, name: t.Name()}
					var set []func(*driver.Config)
					switch variant {
					case "known name":
						tr.last = cycle(t, open(t, mysql.NewRow, healthy), tr.name)
						require.NoError(t, admitOnce(long(t), healthy, tr.name, tr.last))
					case "autocommit=0":
						set = append(set, params("autocommit=0"))
					}
					var sp *spy
					tr.db, sp = spyOn(t, s.DSN(), set...)
					tr.failing = func(call func()) { reached = failAt(t, sp, n, f, call) }
					operation(tr)
				})
			}
		}
	}
}

// failAt lets the nth statement of call fail, and reports whether there was one.
func failAt(t *testing.T, s *spy, n int64, f fault, call func()) bool {
	var sent atomic.Int64
	s.set(func(c *spyConn, text string, send func() error) error {
		if i := sent.Add(1); i == n || i > n && f.forGood {
			return f.fail(c, text, send)
		}
		return send()
	})
	defer s.set(nil)
	start := time.Now()
	call()
	require.Less(t, time.Since(start), 25*time.Second, "only the end of its ctx has stopped the call")
	require.Less(t, sent.Load(), int64(1000), "a loop without a pause")
	return sent.Load() >= n
}
