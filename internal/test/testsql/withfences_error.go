package testsql

import (
	"cmp"
	"errors"
	"fmt"
	"sync"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
)

// This file tests that an error of the function of WithFence is as well fenced as its result.

func (t txTest) errorAdmitsAll() {
	names := []string{"a", "b"}
	fail := func(tx ClientTx) error { return cmp.Or(increment(tx), errUndo) }
	require.NoError(t, t.pool.WithFence(t.ctx(), "a", 1, nothing)) // b is new
	require.Same(t, errUndo, t.pool.WithFences(t.ctx(), names, tokens{9, 9}, fail, t.Strict))
	require.PanicsWithValue(t, errUndo, func() {
		_ = t.pool.WithFences(t.ctx(), names, tokens{9, 9}, func(tx ClientTx) error { panic(fail(tx)) }, t.Strict)
	})
	for _, name := range names {
		require.ErrorIs(t, t.pool.WithFence(t.ctx(), name, 8, increment), fencelock.ErrStale)
	}
	require.ErrorIs(t, t.pool.WithFences(t.ctx(), names, tokens{20, 8}, fail), fencelock.ErrStale)
	require.NoError(t, t.pool.WithFences(t.ctx(), names, tokens{9, 9}, increment, t.Strict),
		"the error has used up no token, and the stale call has admitted none")
	t.requireCount(1)
}

// The job finds no row, and then creates it. The former holder tries to do so in between.
func (t txTest) errorFencesLookUp() {
	t.db.Exec("DELETE FROM counter")
	create := func(tx ClientTx) error { return tx.Exec("INSERT INTO counter VALUES (1)") }
	var noRows error
	err := t.pool.WithFence(t.ctx(), t.name, 2, func(tx ClientTx) error {
		_, noRows = tx.Int(readCounter)
		return noRows
	})
	require.ErrorContains(t, noRows, "no rows")
	require.Same(t, noRows, err)
	require.ErrorIs(t, t.newPool().WithFence(t.ctx(), t.name, 1, create), fencelock.ErrStale)
	require.NoError(t, t.pool.WithFence(t.ctx(), t.name, 2, create))
	t.requireCount(1)
}

// Goroutines that share a token fail and succeed side by side, on new and on used names. No earlier
// holder takes part, so each must get its own result.
func (t txTest) errorBesideOtherCalls() {
	const rounds, calls = 6, 10
	written := 0
	for round := range rounds {
		names := []string{fmt.Sprint("a", round/2), fmt.Sprint("b", round/3)}
		token := fencelock.Token(2 + round)
		var all sync.WaitGroup
		for i := range calls {
			want := errUndo
			if round%3 != 0 && i%2 == 1 {
				want = nil
				written++
			}
			all.Go(func() {
				job := func(tx ClientTx) error { return cmp.Or(increment(tx), want) }
				assert.Equal(t, want, t.pool.WithFences(t.ctx(), names, tokens{token, token}, job))
			})
		}
		all.Wait()
		require.ErrorIs(t, t.pool.WithFence(t.ctx(), names[1], token-1, increment), fencelock.ErrStale)
	}
	t.requireCount(written)
}

// The former holder of one name waits for our transaction, so it is first in line after a rollback.
func (t txTest) errorBesideWaitingHolder() {
	former := t.newPool()
	for _, contested := range []string{"a", "b"} {
		names, late := []string{contested + "/a", contested + "/b"}, make(chan error, 1)
		require.NoError(t, former.WithFences(t.ctx(), names, tokens{1, 1}, nothing))
		err := t.pool.WithFences(t.ctx(), names, tokens{2, 2}, func(ClientTx) error {
			go func() { late <- former.WithFence(t.ctx(), contested+"/"+contested, 1, increment) }()
			testlock.Eventually(t, func() bool { return len(t.db.Strings(t.Admitters)) > 0 }, "it waits")
			return errUndo
		})
		require.ErrorContains(t, err, errUndo.Error())
		require.Equal(t, errors.Is(<-late, fencelock.ErrStale), errors.Is(err, errUndo),
			"the error stands only if the former holder is refused: %v", err)
	}
}
