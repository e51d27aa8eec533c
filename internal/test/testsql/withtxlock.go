package testsql

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/sqlkit"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

// TxLocks has the hooks of [RunWithTxLock].
type TxLocks struct {
	Dialect
	NewDatabase func(t *testing.T) Server // with the tables of fencelock
	Open        func(t *testing.T, url string, size int) TxPool

	// NewSessions returns a Locker of the session locks that exclude TxLock.
	NewSessions func(t *testing.T, url string) fencelock.Breaker

	IdleTimeout    func(time.Duration) fencelock.Option
	RepeatableRead fencelock.Option
	Strict         fencelock.Option

	// HangsInSilence says that the client does not obey its ctx if the server sends nothing.
	HangsInSilence bool

	// NeedsPgpoolSetting is as in testpg.Client.
	NeedsPgpoolSetting bool

	// RoundTripsPerName is what each further name of WithTxLocks costs, if the URL ends with Direct.
	// RoundTripsPerFence is the same for WithFences.
	RoundTripsPerName  int
	RoundTripsPerFence int
	Direct             string
}

// RunWithTxLock runs the tests that each WithTxLock must pass.
func RunWithTxLock(t *testing.T, hooks TxLocks) {
	t.Run("SeveralNames", hooks.runWithTxLocks)
	t.Run("SeveralFences", hooks.runWithFences)
	hooks.run(t, map[string]func(txTest){
		"CommitsOnlyAfterSuccess":                txTest.commitsOnlyAfterSuccess,
		"NeverCallsTheFunctionTwice":             txTest.neverCallsTwice,
		"ReportsHowItsTransactionHasEnded":       txTest.reportsTheEnd,
		"ExplainsRowsThatWereLeftOpen":           txTest.rowsLeftOpen,
		"ReportsEvents":                          txTest.reportsEvents,
		"RefusesBadInput":                        txTest.refusesBadInput,
		"LosesNoUpdateBesideLeases":              txTest.besideLeases,
		"OutdatesATokenOfAnotherBackend":         txTest.outdatesForeignToken,
		"ExcludesTheFirstFenceOfAName":           txTest.excludesFirstFence,
		"LosesNoUpdateBesideAnotherBackend":      txTest.besideAnotherBackend,
		"SeesTheCommitOfAnotherBackendsHolder":   txTest.seesCommitOfForeignHolder,
		"ObeysAFenceAtTheGreatestToken":          txTest.obeysFullFence,
		"PruneDeletesOnlyUnusedFenceRecords":     txTest.prunesUnusedFences,
		"TxLockOutdatesATokenOfAnotherBackend":   txTest.txLockOutdatesForeignToken,
		"TxLockExcludesTheFirstFenceOfAName":     txTest.txLockExcludesFirstFence,
		"LosesNoUpdateBesideTxLock":              txTest.besideTxLock,
		"LosesNoUpdateUnderASecondName":          txTest.secondName,
		"ShutsOutAFormerHolder":                  txTest.shutsOutFormerHolder,
		"TxLockRefusesALease":                    txTest.txLockRefusesLease,
		"TxLockShutsOutAFormerHolder":            txTest.txLockShutsOutFormerHolder,
		"TxLockLosesNoUpdateBesideLeases":        txTest.txLockBesideLeases,
		"SeesTheCommitOfAFormerHolder":           txTest.seesCommitOfFormerHolder,
		"RaisesACounterThatIsAhead":              txTest.raisesCounterAhead,
		"ObeysAFenceThatIsAhead":                 txTest.obeysFenceAhead,
		"OutlastsRollbacksOfANewName":            txTest.rollbacksOfNewName,
		"WaitersLeaveThePoolToOthers":            txTest.waitersLeaveThePool,
		"WaitersKeepTheirPlaceBehindASlowHolder": txTest.slowHolder,
		"CancelledWaitersLeaveNoSessions":        txTest.cancelledWaiters,
		"AFrozenProcessBlocksOnlyBriefly":        txTest.frozenProcess,
		"SaysErrHeldForEachKindOfHolder":         txTest.saysHeld,
		"OneOfManyTriesGetsANewName":             txTest.triesOnNewName,
		"ASilentServerIsNoHolder":                txTest.silentServer,
		"ABusyPoolIsNoHolder":                    txTest.busyPool,
		"ALockedTableIsNoHolder":                 txTest.lockedTable,
		"WaitDoesNotLimitTheFunction":            txTest.waitDoesNotLimitFunction,
		"FailsAtOnceInsideWithLock":              txTest.insideWithLock,
		"RunsInsideASemaphore":                   txTest.insideSemaphore,
		"TakesAPlaceInTheQueueOfALease":          txTest.queuesForLease,
		"OutwaitsALeaseAfterTheClockStepped":     txTest.clockSetBack,
	})
}

func (hooks TxLocks) run(t *testing.T, tests map[string]func(txTest)) {
	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(hooks.newTest(t))
		})
	}
}

// txTest is one test, with a database of its own that has a counter.
type txTest struct {
	*testing.T
	TxLocks
	db   Server
	pool TxPool
	name string // unique, because the session locks of MySQL belong to the whole server
}

const txPoolSize = 10

func (hooks TxLocks) newTest(outer *testing.T) txTest {
	t := txTest{T: outer, TxLocks: hooks, db: hooks.NewDatabase(outer), name: testserver.Prefix(outer)}
	t.pool = t.newPool()
	for _, statement := range []string{"CREATE TABLE counter (n int)", "INSERT INTO counter VALUES (0)"} {
		require.NoError(t, t.pool.Transact(t.ctx(), func(tx ClientTx) error { return tx.Exec(statement) }))
	}
	return t
}

func (t txTest) ctx() context.Context { return testlock.Long(t) }

func (t txTest) url() string { return t.db.Via(t.db.Addr()) }

// newPool stands for another process.
func (t txTest) newPool() TxPool { return t.Open(t.T, t.url(), txPoolSize) }

func (t txTest) poolBehindProxy() (TxPool, *testserver.Proxy) {
	proxy := testserver.NewProxy(t, t.db.Addr())
	pool := t.Open(t.T, t.db.Via(proxy.Addr()), txPoolSize)
	t.Cleanup(proxy.Cut) // before the pool, which waits for its connections
	return pool, proxy
}

// lockers returns one of each kind that WithTxLock excludes.
func (t txTest) lockers() []fencelock.Breaker {
	return []fencelock.Breaker{t.newPool().NewLease(), t.NewSessions(t.T, t.url())}
}

func (t txTest) call(fn func(ClientTx) error, opts ...fencelock.Option) error {
	return t.pool.WithTxLock(t.ctx(), t.name, fn, opts...)
}

func (t txTest) requireCount(want int) {
	t.Helper()
	require.Equal(t, []string{strconv.Itoa(want)}, t.db.Strings(readCounter))
}

const readCounter = "SELECT n FROM counter"

// increment loses an update unless it runs alone, and sees the last commit.
func increment(tx ClientTx) error {
	n, err := tx.Int(readCounter)
	if err != nil {
		return err
	}
	return tx.Exec(fmt.Sprint("UPDATE counter SET n = ", n+1))
}

func nothing(ClientTx) error { return nil }

// afterTxLock locks name before it calls fn.
func afterTxLock(name string, fn func(ClientTx) error) func(ClientTx) error {
	return func(tx ClientTx) error {
		if err := tx.TxLock(name); err != nil {
			return err
		}
		return fn(tx)
	}
}

// waits has each way in which a call can wait for long.
var waits = [][]fencelock.Option{nil, {fencelock.Wait(time.Hour)}}

// compete runs job 50 times in each of four processes, or 15 times with -short. newJob gets the
// number of the process. compete returns the number of all runs.
func (t txTest) compete(newJob func(process int, pool TxPool) func() error) int {
	const processes = 4
	runs := 50
	if testing.Short() {
		runs = 15
	}
	var all sync.WaitGroup
	for i := range processes {
		job := newJob(i, t.newPool())
		all.Go(func() {
			for range runs {
				assert.NoError(t, job())
			}
		})
	}
	all.Wait()
	return processes * runs
}

var errUndo = errors.New("undo it")

func (t txTest) commitsOnlyAfterSuccess() {
	require.Same(t, errUndo, t.call(func(tx ClientTx) error { return cmp.Or(increment(tx), errUndo) }))
	require.PanicsWithValue(t, errUndo, func() {
		_ = t.call(func(tx ClientTx) error { panic(cmp.Or(increment(tx), errUndo)) })
	})
	ctx, cancel := context.WithCancel(t.ctx())
	require.ErrorIs(t, t.pool.WithTxLock(ctx, t.name, func(tx ClientTx) error {
		defer cancel()
		return increment(tx)
	}), context.Canceled)
	require.NoError(t, t.call(increment))
	t.requireCount(1)
	require.Empty(t, t.db.Strings(admittedNames), "Prune could not delete such a row")
}

func (t txTest) neverCallsTwice() {
	for _, inner := range []error{&fencelock.HeldError{}, &sqlkit.Refusal{Obstacle: sqlkit.Conflict}} {
		calls := 0
		require.Same(t, inner, t.call(func(ClientTx) error { calls++; return inner }))
		require.Equal(t, 1, calls)
	}
}

func (t txTest) reportsTheEnd() {
	err := t.call(func(tx ClientTx) error { return tx.Exec("COMMIT") })
	require.ErrorContains(t, err, "ended")
	require.NotRegexp(t, `Fence|fence\b|fenced`, err.Error())

	err = t.call(func(tx ClientTx) error {
		require.NoError(t, increment(tx))
		return t.newPool().WithTxLock(t.ctx(), t.name, nothing) // returns once ours has idled out
	}, t.IdleTimeout(time.Second))
	require.ErrorContains(t, err, "WithTxLock")
	t.requireCauses(err)
	require.NotErrorIs(t, err, sqlkit.ErrCommitUnknown)
	t.requireCount(0)
}

// requireCauses checks that err points to what can make a connection useless before the commit.
func (t txTest) requireCauses(err error) {
	t.Helper()
	require.ErrorContains(t, err, "#a-transaction-loses-its-connection")
}

func (t txTest) rowsLeftOpen() {
	leaveOpen := func(tx ClientTx) error { return cmp.Or(increment(tx), tx.LeaveOpen(readCounter)) }
	for _, err := range []error{t.call(leaveOpen), t.pool.WithFence(t.ctx(), t.name, 1, leaveOpen)} {
		t.requireCauses(err)
		require.NotErrorIs(t, err, sqlkit.ErrCommitUnknown)
	}
	require.NoError(t, t.call(increment))
	t.requireCount(1)
}

func (t txTest) refusesBadInput() {
	pool, proxy := t.poolBehindProxy()
	require.ErrorContains(t, pool.WithTxLock(t.ctx(), "", nothing), "name")
	require.ErrorContains(t, pool.WithTxLock(t.ctx(), "x", nil), "nil")
	for _, bad := range []fencelock.Option{fencelock.TTL(time.Minute), fencelock.Shared(), fencelock.Wait(-1), t.IdleTimeout(-1)} {
		require.ErrorContains(t, pool.WithTxLock(t.ctx(), "x", nothing, bad), "WithTxLock")
	}
	require.Zero(t, proxy.Conns())
}

func (t txTest) besideLeases() {
	total := 0
	for _, level := range [][]fencelock.Option{nil, {t.RepeatableRead}} {
		total += t.compete(func(i int, pool TxPool) func() error {
			if i < len(waits) {
				return func() error { return pool.WithTxLock(t.ctx(), t.name, increment, slices.Concat(level, waits[i])...) }
			}
			locker := pool.NewLease()
			return func() error {
				return fencelock.WithLock(t.ctx(), locker, t.name, func(ctx context.Context, token fencelock.Token) error {
					return pool.WithFence(ctx, t.name, token, increment)
				})
			}
		})
		t.requireCount(total)
	}
}

func (t txTest) besideTxLock() {
	t.requireCount(t.compete(func(i int, pool TxPool) func() error {
		if i < len(waits) {
			return func() error { return pool.WithTxLock(t.ctx(), t.name, increment, waits[i]...) }
		}
		return func() error { return pool.Transact(t.ctx(), afterTxLock(t.name, increment)) }
	}))
}

// Each job locks a new order, reads, and then locks the stock.
func (t txTest) secondName() {
	var orders atomic.Int64
	t.requireCount(t.compete(func(i int, pool TxPool) func() error {
		return func() error {
			return pool.WithTxLock(t.ctx(), fmt.Sprint("order/", orders.Add(1)), func(tx ClientTx) error {
				if _, err := tx.Int(readCounter); err != nil {
					return err
				}
				return afterTxLock("stock", increment)(tx)
			}, waits[i%len(waits)]...)
		}
	}))
}

func (t txTest) shutsOutFormerHolder() {
	for _, wait := range waits {
		for i, locker := range t.lockers() {
			name := fmt.Sprint(t.name, i)
			paused := testlock.Acquire(t, locker, name).Token()
			require.NoError(t, locker.Break(t.ctx(), name, paused))
			require.NoError(t, t.pool.WithTxLock(t.ctx(), name, increment, wait...))
			require.ErrorIs(t, t.pool.WithFence(t.ctx(), name, paused, increment), fencelock.ErrStale)
			next := testlock.Cycle(t, t.lockers()[i], name)
			require.NoError(t, t.pool.WithFence(t.ctx(), name, next, increment))
		}
	}
	t.requireCount(8)
}

// A lease ends during its holder's transaction, which commits while we wait for the fence. Our
// snapshot must be later than that commit.
func (t txTest) seesCommitOfFormerHolder() {
	other, result := t.newPool(), make(chan error, 1)
	former := testlock.Cycle(t, other.NewLease(), t.name)
	require.NoError(t, other.WithFence(t.ctx(), t.name, former, func(tx ClientTx) error {
		go func() { result <- t.call(increment, t.RepeatableRead) }()
		testlock.Eventually(t, func() bool { return len(t.db.Strings(t.Admitters)) > 0 }, "the call waits")
		return increment(tx)
	}))
	require.NoError(t, <-result)
	t.requireCount(2)
}

// After the clock has gone back, only the counter makes tokens rise.
func (t txTest) raisesCounterAhead() {
	require.NoError(t, t.call(nothing))
	t.db.Exec("UPDATE fencelock_locks SET token = token + 3600000000")
	counter := func() int64 {
		n, err := strconv.ParseInt(t.db.Strings("SELECT MAX(token) FROM fencelock_locks")[0], 10, 64)
		require.NoError(t, err)
		return n
	}
	for what, call := range map[string]func() error{
		"TxLock":      func() error { return t.pool.Transact(t.ctx(), afterTxLock(t.name, nothing)) },
		"WithTxLock":  func() error { return t.call(nothing) },
		"WithTxLocks": func() error { return t.pool.WithTxLocks(t.ctx(), t.withEarlier(0), nothing) },
	} {
		before := counter()
		require.NoError(t, call(), what)
		require.Greater(t, counter(), before, what)
	}
}

func (t txTest) obeysFenceAhead() {
	testlock.Cycle(t, t.pool.NewLease(), t.name)
	require.NoError(t, t.pool.WithFence(t.ctx(), t.name, math.MaxInt64, nothing))
	require.ErrorIs(t, t.call(increment), fencelock.ErrStale)
	t.requireCount(0)
}

func (t txTest) rollbacksOfNewName() {
	t.compete(func(_ int, pool TxPool) func() error {
		return func() error {
			err := pool.WithTxLock(t.ctx(), t.name, func(tx ClientTx) error { return cmp.Or(increment(tx), errUndo) })
			if errors.Is(err, errUndo) {
				return nil
			}
			return err
		}
	})
	t.requireCount(0)
}
