package testsql

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testfence"
	"github.com/fencelock/fencelock/internal/test/testlock"
)

// runWithFences tests WithFences. It shares the hooks of [RunWithTxLock].
func (hooks TxLocks) runWithFences(t *testing.T) {
	t.Parallel()
	testfence.RunSeveralNames(t, func(t *testing.T) testfence.Store { return hooks.newTest(t).fencedStore() })
	hooks.run(t, map[string]func(txTest){
		"RefusesANilFunction":               txTest.fencesRefuseNil,
		"AnErrorAdmitsEveryToken":           txTest.errorAdmitsAll,
		"AnErrorFencesALookUp":              txTest.errorFencesLookUp,
		"AnErrorStandsBesideOtherCalls":     txTest.errorBesideOtherCalls,
		"AnErrorIsVerifiedForEachName":      txTest.errorBesideWaitingHolder,
		"OptionsApplyToEachName":            txTest.optionsApplyToEachName,
		"SeesTheLastCommitOfEachName":       txTest.seesTheLastCommit,
		"DoesNotDeadlockBetweenProcesses":   txTest.fencesInAnyOrder,
		"WaitersForOneNameLeaveThePool":     txTest.fencesLeaveThePool,
		"AFurtherNameTakesOneTripAtTheMost": txTest.roundTripsOfFence,
	})
}

type tokens = []fencelock.Token

func (t txTest) fencedStore() testfence.Store {
	pool, proxy := t.poolBehindProxy()
	write := func(opts ...fencelock.Option) testfence.WriteAll {
		return func(ctx context.Context, names []string, given tokens) error {
			return pool.WithFences(ctx, names, given, increment, opts...)
		}
	}
	return testfence.Store{
		Read: func(ctx context.Context, name string, token fencelock.Token) error {
			return t.pool.WithFence(ctx, name, token, nothing)
		},
		Write: write(), WriteStrict: write(t.Strict),
		Sent: proxy.Conns, // the pool connects at its first call
		Writes: func() int {
			n, err := strconv.Atoi(t.db.Strings(readCounter)[0])
			require.NoError(t, err)
			return n
		},
	}
}

func (t txTest) fencesRefuseNil() {
	err := t.pool.WithFences(t.ctx(), []string{"a"}, tokens{1}, nil)
	require.ErrorContains(t, err, "WithFences: ")
	require.ErrorContains(t, err, "the function is nil")
}

func (t txTest) optionsApplyToEachName() {
	names, prefix := []string{"a", "b"}, fencelock.Prefix("shop/")
	require.NoError(t, t.pool.WithFences(t.ctx(), names, tokens{5, 5}, increment, prefix, t.Strict))
	for _, name := range names {
		err := t.pool.WithFences(t.ctx(), []string{name}, tokens{5}, increment, prefix, t.Strict)
		require.Equal(t, &fencelock.StaleError{Name: name, Have: 5, Want: 6}, err)
		require.NoError(t, t.pool.WithFence(t.ctx(), name, 1, nothing))
	}
	t.requireCount(1)
}

// The previous holder of the last name commits while we wait for it. MySQL's snapshot must be later.
func (t txTest) seesTheLastCommit() {
	for i, opts := range [][]fencelock.Option{nil, {t.Strict}} {
		token, result := fencelock.Token(2*i+2), make(chan error, 1)
		require.NoError(t, t.pool.WithFences(t.ctx(), []string{"a", "b"}, tokens{token - 1, token - 1}, nothing))
		require.NoError(t, t.pool.WithFence(t.ctx(), "c", token-1, func(tx ClientTx) error {
			go func() {
				result <- t.pool.WithFences(t.ctx(), []string{"a", "b", "c"}, tokens{token, token, token}, increment, opts...)
			}()
			testlock.Eventually(t, func() bool { return len(t.db.Strings(t.Admitters)) > 0 }, "the call waits")
			return increment(tx)
		}))
		require.NoError(t, <-result)
	}
	t.requireCount(4)
}

// The processes have the same tokens, so their transactions overlap, as those of stale holders do.
func (t txTest) fencesInAnyOrder() {
	t.requireCount(t.compete(func(_ int, pool TxPool) func() error {
		return func() error {
			names := []string{"a", "b", "c"}
			rand.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
			return pool.WithFences(t.ctx(), names[:2], tokens{1, 1}, increment)
		}
	}))
}

func (t txTest) fencesLeaveThePool() {
	const calls = 50
	var all sync.WaitGroup
	errs := make([]error, calls)
	require.NoError(t, t.newPool().WithFence(t.ctx(), "busy", 1, func(ClientTx) error {
		for i := range calls {
			all.Go(func() { errs[i] = t.pool.WithFences(t.ctx(), []string{fmt.Sprint(i), "busy"}, tokens{1, 1}, increment) })
		}
		testlock.Eventually(t, func() bool { return len(t.db.Strings(t.Admitters)) >= 2 }, "two calls wait")
		assert.Never(t, func() bool { return t.pool.InUse() > 2 }, 200*time.Millisecond, 5*time.Millisecond)
		return nil
	}))
	all.Wait()
	require.NoError(t, errors.Join(errs...))
	t.requireCount(calls)
}

func (t txTest) roundTripsOfFence() {
	pool, c, warm := t.poolBehindCutter()
	warm()
	trips := func(names ...string) int {
		c.reset(0, 0)
		require.NoError(t, pool.WithFences(t.ctx(), names, tokens{1, 1, 1}[:len(names)], nothing, t.IdleTimeout(time.Hour)))
		return c.reset(0, 0)
	}
	trips("a")
	require.Equal(t, trips("a")+2*t.RoundTripsPerFence, trips("a", "b", "c"))
}
