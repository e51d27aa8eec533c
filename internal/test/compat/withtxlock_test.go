package compat

import (
	"database/sql"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	_ "github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/compat/harness"
	"github.com/fencelock/fencelock/internal/test/compat/peer"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/mysql"
	"github.com/fencelock/fencelock/pg/pgsql"
)

// withTxLock is the WithTxLock of the present code, for one name.
type withTxLock func(fn func(), opts ...fencelock.Option) error

// openWithTxLock returns nil unless c is about SQL leases.
func openWithTxLock(t *testing.T, c peer.Config, name string) withTxLock {
	driver, with := "pgx", pgsql.WithTxLock
	switch c.Kind {
	case "pg.NewLease":
	case "mysql.NewLease":
		driver, with = "mysql", mysql.WithTxLock
	default:
		return nil
	}
	db := openDB(t, driver, c.Addrs[0])
	return func(fn func(), opts ...fencelock.Option) error {
		return with(testlock.Long(t), db, name, func(*sql.Tx) error { fn(); return nil }, opts...)
	}
}

// excludeOldLocks runs WithTxLock beside the leases and the TxLock of two old processes.
func excludeOldLocks(t *testing.T, with withTxLock, name string, old, other harness.Process) {
	token := old.Do(t, peer.Acquire, name, 0)
	require.ErrorIs(t, with(func() {}, fencelock.Wait(time.Second)), fencelock.ErrHeld) // it leaves its place behind
	old.Do(t, peer.Release, name, token)
	token = other.LockOnce(t, name)

	locked := make(chan peer.Reply, 1)
	require.NoError(t, with(func() {
		go func() { locked <- old.Call(peer.Request{Op: peer.TxLock, Name: name}) }()
		assert.Never(t, func() bool { return len(locked) > 0 }, 300*time.Millisecond, 10*time.Millisecond)
	}))
	require.Empty(t, (<-locked).Err)
	other.Refuses(t, peer.Admit, name, token)

	// One of the old processes always waits, so the calls would starve without their place in the queue.
	var holders atomic.Int64
	var done atomic.Bool
	var leases sync.WaitGroup
	defer leases.Wait()
	defer done.Store(true)
	granted := make(chan struct{})
	work := func() {
		assert.EqualValues(t, 1, holders.Add(1), "two holders")
		time.Sleep(10 * time.Millisecond) // the work
		holders.Add(-1)
	}
	for _, p := range []harness.Process{old, other} {
		leases.Go(func() {
			for !done.Load() {
				lock := p.Call(peer.Request{Op: peer.Acquire, Name: name})
				select {
				case granted <- struct{}{}:
				default:
				}
				work()
				assert.Empty(t, lock.Err+p.Call(peer.Request{Op: peer.Release, Name: name, Token: lock.Token}).Err)
			}
		})
	}
	for range 10 {
		<-granted
		require.NoError(t, with(work))
	}
}
