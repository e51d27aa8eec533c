package testsql

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/option"
	"github.com/fencelock/fencelock/internal/sqllease"
	"github.com/fencelock/fencelock/internal/test/testargs"
	"github.com/fencelock/fencelock/internal/test/testlock"
)

// runWithTxLocks runs the tests of [RunWithTxLock] about several names.
func (hooks TxLocks) runWithTxLocks(t *testing.T) {
	t.Parallel()
	hooks.run(t, map[string]func(txTest){
		"RefusesBadNames":                      txTest.refusesBadNames,
		"HoldsEachNameOnce":                    txTest.holdsEachName,
		"LocksInByteOrder":                     txTest.locksInByteOrder,
		"SaysWhichNameIsHeld":                  txTest.namesTheHeldName,
		"WaitersForOneNameLeaveThePool":        txTest.transfersLeaveThePool,
		"OutlastsRollbacksOfANewSecondName":    txTest.rollbacksOfSecondName,
		"GetsABusyNameAboveReadCommitted":      txTest.busySecondName,
		"LosesNoUpdateIfANameIsLeased":         txTest.leasedSecondName,
		"ShutsOutTheFormerHolderOfEachName":    txTest.shutsOutEachFormerHolder,
		"LetsTheHolderOfALeaseHaveOtherNames":  txTest.stepsAsideForLease,
		"CallsForOneLeasedNameBlockNoOther":    txTest.stepsAsideWithOneName,
		"FailsAtOnceInsideWithLock":            txTest.severalInsideWithLock,
		"AFurtherNameTakesFewRoundTrips":       txTest.roundTripsOfName,
		"TellsTheOutcomeWhicheverRequestIsCut": txTest.eachRequestIsCut,
		"AStoppedProcessCommitsNothing":        txTest.stoppedProcess,
	})
}

// withEarlier returns t.name, and a name with this number that is locked before it.
func (t txTest) withEarlier(n int64) []string { return []string{t.name, earlier(n)} }

func earlier(n int64) string { return fmt.Sprint("!", n) }

func (t txTest) refusesBadNames() {
	pool, proxy := t.poolBehindProxy()
	var many []string
	for i := range int64(65) {
		many = append(many, earlier(i))
	}
	longest := strings.Repeat("x", option.MaxName)
	for _, bad := range [][]string{nil, {}, {"a", ""}, {"a", "b", "a"}, {"a", longest + "x"}, many} {
		require.ErrorContains(t, pool.WithTxLocks(t.ctx(), bad, increment), "name")
	}
	require.ErrorContains(t, pool.WithTxLocks(t.ctx(), many[:2], nil), "WithTxLocks")
	require.Zero(t, proxy.Conns())
	require.NoError(t, pool.WithTxLocks(t.ctx(), append(many[:63], longest), increment))
	t.requireCount(1)
}

// With Wait, MySQL commits the row of a new name, which frees the names before it.
func (t txTest) holdsEachName() {
	other := t.newPool()
	for i, wait := range waits {
		names := []string{"c", "a", fmt.Sprint("b, which is new ", i)}
		given := slices.Clone(names)
		require.NoError(t, t.pool.WithTxLocks(t.ctx(), given, func(tx ClientTx) error {
			for _, name := range names[:3] {
				require.Equal(t, &fencelock.HeldError{Name: name}, other.WithTxLock(t.ctx(), name, nothing, fencelock.Wait(0)))
			}
			return increment(tx)
		}, wait...))
		require.Equal(t, names, given)
	}
	t.requireCount(len(waits))
}

func (t txTest) locksInByteOrder() {
	require.NoError(t, t.pool.WithTxLocks(t.ctx(), []string{"9", "10"}, func(ClientTx) error {
		for _, names := range [][]string{{"9", "10"}, {"10", "9"}} {
			require.Equal(t, &fencelock.HeldError{Name: "10"}, t.newPool().WithTxLocks(t.ctx(), names, nothing, fencelock.Wait(0)))
		}
		return nil
	}))
}

func (t txTest) namesTheHeldName() {
	require.NoError(t, t.pool.WithTxLocks(t.ctx(), t.withEarlier(0), nothing))
	refused := func() {
		for _, wait := range limitedWaits {
			var buf testargs.Buffer
			err := t.pool.WithTxLocks(t.ctx(), []string{buf.String(t.name), earlier(0)}, increment, wait)
			buf.Overwrite()
			require.Equal(t, &fencelock.HeldError{Name: t.name}, err)
			require.NoError(t, t.pool.WithTxLock(t.ctx(), earlier(0), nothing), "the other name is free again")
		}
	}
	t.whileHeld(refused)
	for _, locker := range t.lockers() {
		lock := testlock.Acquire(t, locker, t.name)
		refused()
		testlock.Release(t, lock)
	}
	t.requireCount(0)
}

// Each transfer comes from an account of its own, and goes into the held one.
func (t txTest) transfersLeaveThePool() {
	const calls = 200
	require.NoError(t, t.call(nothing))
	var all sync.WaitGroup
	defer all.Wait()
	for i, conns := range []int{2, 4} {
		pool := t.newPool()
		t.whileHeld(func() {
			for n := range int64(calls) {
				all.Go(func() { assert.NoError(t, pool.WithTxLocks(t.Context(), t.withEarlier(n), increment, waits[i]...)) })
			}
			t.awaitWaiters(2)
			assert.Never(t, func() bool { return pool.InUse() > conns }, 200*time.Millisecond, 5*time.Millisecond)
			require.NoError(t, pool.WithTxLock(t.ctx(), "other", nothing))
		})
		all.Wait()
	}
	t.requireCount(2 * calls)
}

// Every four jobs share a new second name, and two of them roll back.
func (t txTest) rollbacksOfSecondName() {
	var jobs, calls atomic.Int64
	runs := t.compete(func(i int, pool TxPool) func() error {
		return func() error {
			n := jobs.Add(1)
			outcome := []error{errUndo, nil}[n%2]
			assert.Equal(t, outcome, pool.WithTxLocks(t.ctx(), []string{earlier(n), fmt.Sprint("new/", n/4)}, func(tx ClientTx) error {
				calls.Add(1)
				return cmp.Or(tx.Exec("UPDATE counter SET n = n + 1"), outcome)
			}, waits[i%len(waits)]...))
			return nil
		}
	})
	require.EqualValues(t, runs, calls.Load())
	t.requireCount(runs / 2)
}

func (t txTest) busySecondName() {
	t.requireCount(t.compete(func(i int, pool TxPool) func() error {
		opts := append([]fencelock.Option{t.RepeatableRead}, waits[i%len(waits)]...)
		return func() error { return pool.WithTxLocks(t.ctx(), t.withEarlier(int64(i)), increment, opts...) }
	}))
}

// The jobs with a lease read in one transaction, and write in another.
func (t txTest) leasedSecondName() {
	t.requireCount(t.compete(func(i int, pool TxPool) func() error {
		if i < len(waits) {
			return func() error { return pool.WithTxLocks(t.ctx(), t.withEarlier(int64(i)), increment, waits[i]...) }
		}
		locker := pool.NewLease()
		return func() error {
			return fencelock.WithLock(t.ctx(), locker, t.name, func(ctx context.Context, token fencelock.Token) error {
				var n int
				read := func(tx ClientTx) (err error) { n, err = tx.Int(readCounter); return err }
				if err := pool.WithFence(ctx, t.name, token, read); err != nil {
					return err
				}
				return pool.WithFence(ctx, t.name, token, func(tx ClientTx) error {
					return tx.Exec(fmt.Sprint("UPDATE counter SET n = ", n+1))
				})
			})
		}
	}))
}

func (t txTest) shutsOutEachFormerHolder() {
	locker, names := t.pool.NewLease(), []string{"a", "b", "c"}
	former := make([]fencelock.Token, len(names))
	for i, name := range names {
		former[i] = testlock.Cycle(t, locker, name)
	}
	require.NoError(t, t.pool.WithTxLocks(t.ctx(), names, nothing))
	for i, name := range names {
		require.ErrorIs(t, t.pool.WithFence(t.ctx(), name, former[i], nothing), fencelock.ErrStale, name)
	}
}

// Two calls wait for leases, whose holder needs the name that the calls have in common.
func (t txTest) stepsAsideForLease() {
	var all sync.WaitGroup
	defer all.Wait()
	locker, leased := t.pool.NewLease(), []string{"a", "c"}
	for _, name := range leased {
		defer testlock.Release(t, testlock.Acquire(t, locker, name))
		all.Go(func() { assert.NoError(t, t.pool.WithTxLocks(t.Context(), []string{name, "b"}, increment)) })
	}
	testlock.Eventually(t, func() bool {
		return len(t.db.Strings("SELECT name FROM fencelock_locks WHERE CONCAT(queue, '') LIKE '%"+sqllease.TxQueueID[:8]+"%'")) == len(leased)
	}, "both calls enter a queue")
	require.NoError(t, t.pool.WithTxLock(t.ctx(), "b", increment))
	t.requireCount(1)
}

// Calls for the leased name alone must not keep its turns either. Those for two names would wait
// behind them, with the turns of the name that the holder needs.
func (t txTest) stepsAsideWithOneName() {
	var all sync.WaitGroup
	defer all.Wait()
	defer testlock.Release(t, testlock.Acquire(t, t.pool.NewLease(), "b"))
	for _, names := range [][]string{{"b"}, {"a", "b"}} {
		for range 4 {
			all.Go(func() { assert.NoError(t, t.pool.WithTxLocks(t.Context(), names, nothing)) })
		}
		for range 5 { // meanwhile, those calls have taken their turns
			require.NoError(t, t.pool.WithTxLock(t.ctx(), "a", nothing))
		}
	}
}

func (t txTest) severalInsideWithLock() {
	err := fencelock.WithLock(t.ctx(), t.pool.NewLease(), t.name, func(ctx context.Context, _ fencelock.Token) error {
		return t.pool.WithTxLocks(ctx, t.withEarlier(0), increment)
	})
	require.ErrorContains(t, err, "inside WithLock")
	require.NotErrorIs(t, err, fencelock.ErrHeld)
}
