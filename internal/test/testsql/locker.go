package testsql

import (
	"context"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
)

// Locker is the Locker of pg or mysql.
type Locker interface {
	fencelock.Inspector
	TryAny(ctx context.Context, names ...string) (fencelock.Lock, error)
	Close(ctx context.Context) error
}

// Database has the hooks of [RunLockers], for one database with the tables.
type Database struct {
	// Open returns a Locker of the kind "lease", "advisory" or "row", on a pool of its own. Both are
	// closed with the test.
	Open func(kind string, opts ...fencelock.Option) (l Locker, closePool func())

	// Begin returns a transaction that ends with the test at the latest.
	Begin func() Tx

	// Exec runs a statement that commits by itself.
	Exec func(statement string)

	// Postpone moves the end of every lease.
	Postpone func(by time.Duration)

	// ExcludesTxLock is a kind of session lock that excludes TxLock. KillHolder ends the session that
	// has such a lock, and waits until it is gone.
	ExcludesTxLock string
	KillHolder     func(name string)

	// Placeholder stands for the only argument of a query.
	Placeholder string

	// ErrNoRow is that of the backend.
	ErrNoRow error
}

// Tx is a transaction, with the backend's functions that take one.
type Tx struct {
	TxLock         func(ctx context.Context, name string) (fencelock.Token, error)
	Admit          func(ctx context.Context, name string, t fencelock.Token) error
	StaleOrMissing func(ctx context.Context, name string, t fencelock.Token, query string, id int) error
	Commit         func() error
}

var kinds = []string{"lease", "advisory", "row"}

// RunLockers runs the tests of a backend's API, in parallel, each on a database of its own. Their
// locks have names of their own, because MySQL's session locks belong to the whole server.
func RunLockers(t *testing.T, newDatabase func(*testing.T) Database) {
	for name, test := range map[string]func(*testing.T, Database){
		"TryAnyTakesAFreeOne":                 tryAnyTakesAFreeOne,
		"HolderAndMinHold":                    holderAndMinHold,
		"CloseReturnsAtOnceIfThePoolIsClosed": closeReturnsAtOnceIfThePoolIsClosed,
		"FenceRefusesALateHolderAfterATxLock": fenceRefusesALateHolderAfterATxLock,
		"AnExpiryNamesTheDroppedTable":        anExpiryNamesTheDroppedTable,
		"StaleOrMissing":                      staleOrMissing,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, newDatabase(t))
		})
	}
}

func (d Database) locker(kind string, opts ...fencelock.Option) Locker {
	l, _ := d.Open(kind, opts...)
	return l
}

func tryAnyTakesAFreeOne(t *testing.T, d Database) {
	for _, kind := range kinds {
		prefix := fencelock.Prefix(t.Name() + kind)
		ctx, lockers := testlock.Long(t), []Locker{d.locker(kind, prefix), d.locker(kind, prefix)}
		names := []string{"held", "used before", "new", "new, too"}
		held := testlock.Acquire(t, lockers[0], "held")
		testlock.Cycle(t, lockers[0], "used before")

		got := make([]string, 3)
		var all sync.WaitGroup
		for i := range got {
			all.Go(func() {
				if lock, err := lockers[i%2].TryAny(ctx, names...); assert.NoError(t, err, kind) {
					got[i] = lock.Name()
				}
			})
		}
		all.Wait()
		require.ElementsMatch(t, names[1:], got, kind)
		_, err := lockers[1].TryAny(ctx, names...)
		require.ErrorIs(t, err, fencelock.ErrHeld, kind)

		testlock.Release(t, held)
		lock, err := lockers[1].TryAny(ctx, names...)
		require.NoError(t, err, kind)
		require.Equal(t, "held", lock.Name())
	}
}

// Others see who has a lock. With MinHold, the lock stays taken although its holder has released it
// and is gone.
func holderAndMinHold(t *testing.T, d Database) {
	const holder, hold = "web-3 importer[4121] ☕", 10 * time.Minute
	other := d.locker("lease")
	for range 2 {
		ctx, l := testlock.Long(t), d.locker("lease", fencelock.Holder(holder))
		lock := testlock.Acquire(t, l, "n", fencelock.MinHold(hold))
		_, err := other.TryAcquire(ctx, "n")
		var held *fencelock.HeldError
		require.ErrorAs(t, err, &held)
		require.Equal(t, holder, held.Holder)
		status, err := other.Status(ctx, "n")
		require.NoError(t, err)
		require.Equal(t, holder, status.Holder)
		require.ErrorContains(t, testlock.FailToAcquire(t, other, "n", 50*time.Millisecond), "web-3")
		testlock.Release(t, lock)
		require.NoError(t, l.Close(ctx))

		_, err = other.TryAcquire(ctx, "n")
		require.ErrorAs(t, err, &held)
		require.InDelta(t, hold, held.For, float64(30*time.Second), "not the TTL")
		d.Postpone(-hold)
		next := testlock.Acquire(t, other, "n")
		require.Greater(t, next.Token(), lock.Token())
		status, err = other.Status(ctx, "n")
		require.NoError(t, err)
		require.NotEqual(t, holder, status.Holder)
		testlock.Release(t, next)
	}
}

func closeReturnsAtOnceIfThePoolIsClosed(t *testing.T, d Database) {
	for _, kind := range kinds {
		t.Run(kind, func(t *testing.T) {
			l, closePool := d.Open(kind, fencelock.TTL(time.Hour))
			testlock.CloseClientFirst(t, l, closePool)
			if kind != "lease" { // the lock ends with its session, long before its TTL
				testlock.Cycle(t, d.locker(kind), t.Name())
			}
		})
	}
}

// A holder that has lost its session can still write. TxLock does not prevent that, but the fence does.
func fenceRefusesALateHolderAfterATxLock(t *testing.T, d Database) {
	ctx, l, name := testlock.Long(t), d.locker(d.ExcludesTxLock), t.Name()
	late := testlock.Acquire(t, l, name)
	d.KillHolder(name)
	tx := d.Begin()
	token, err := tx.TxLock(ctx, name)
	require.NoError(t, err)
	require.NoError(t, tx.Admit(ctx, name, token))
	require.NoError(t, tx.Commit())
	next := testlock.Cycle(t, l, name)

	tx = d.Begin()
	require.ErrorIs(t, tx.Admit(ctx, name, late.Token()), fencelock.ErrStale)
	require.NoError(t, tx.Admit(ctx, name, next))
}

func staleOrMissing(t *testing.T, d Database) {
	d.Exec("CREATE TABLE item (id INT PRIMARY KEY, fence_token BIGINT)")
	d.Exec("INSERT INTO item VALUES (1, 10), (2, NULL)")
	ctx, tx := testlock.Long(t), d.Begin()
	why := func(id int, token fencelock.Token) error {
		return tx.StaleOrMissing(ctx, "item", token, "SELECT fence_token FROM item WHERE id = "+d.Placeholder+" FOR UPDATE", id)
	}
	var stale *fencelock.StaleError
	require.ErrorAs(t, why(1, 9), &stale)
	require.Equal(t, fencelock.StaleError{Name: "item", Have: 9, Want: 10}, *stale)
	require.ErrorContains(t, why(1, 10), "another part")
	require.NotErrorIs(t, why(1, 10), fencelock.ErrStale)
	require.ErrorContains(t, why(1, 11), "admission")
	require.ErrorContains(t, why(2, 9), "NOT NULL")
	require.ErrorIs(t, why(3, 9), d.ErrNoRow)
	huge := strings.Repeat("n", 1<<20)
	for _, id := range []int{1, 2, 3} {
		for _, token := range []fencelock.Token{9, 10} {
			err := tx.StaleOrMissing(ctx, huge, token, "SELECT fence_token FROM item WHERE id = "+d.Placeholder, id)
			require.Less(t, len(err.Error()), 500, "row %d, token %d", id, token)
		}
	}
	err := tx.StaleOrMissing(ctx, huge, 9, "SELECT nonsense + "+d.Placeholder, 1)
	require.Less(t, len(err.Error()), 500)
	require.ErrorContains(t, err, "nonsense")
}

func anExpiryNamesTheDroppedTable(t *testing.T, d Database) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	lock := testlock.Acquire(t, d.locker("lease", fencelock.TTL(4*time.Second)), "n")
	d.Exec("DROP TABLE fencelock_locks")
	lost := testlock.Lost(t, lock, time.Minute)
	require.Equal(t, fencelock.Expired, lost.Reason)
	require.Regexp(t, "the last renewal failed: .*fencelock_locks", lost.Error())
}
