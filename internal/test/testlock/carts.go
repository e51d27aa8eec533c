package testlock

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/option"
)

// inTurn is a wrapper, so WithLocks acquires its names one after the other.
type inTurn struct{ fencelock.Locker }

// article is what the holders of one name share.
type article struct {
	inUse     atomic.Bool
	lastToken atomic.Int64
}

// OverlappingCarts tests a backend on which WithLocks tries its names side by side. Callers of three
// Lockers compete for random sets of names, and those of one Locker go in turn. Each must get all of
// its names alone, with rising tokens. open returns Lockers that share their locks.
func OverlappingCarts(t *testing.T, open func() fencelock.Locker) {
	l := open()
	lock := Acquire(t, l, "first")
	require.Same(t, l, lock.(option.Configured).LockerOptions().BulkFor, "its calls go in turn")
	Release(t, lock)

	const callers, carts, largestCart = 3, 6, 8
	articles := make([]article, 16)
	var all sync.WaitGroup
	for _, locker := range []fencelock.Locker{l, open(), inTurn{open()}} {
		for range callers {
			all.Go(func() {
				for range carts {
					cart := rand.Perm(len(articles))[:1+rand.IntN(largestCart)]
					assert.NoError(t, checkOut(Bulk(t), locker, articles, cart))
				}
			})
		}
	}
	all.Wait()
	for i := range articles {
		Cycle(t, l, fmt.Sprint(i)) // a lock that was not given back would be renewed for ever
	}
}

// checkOut locks the articles with the indices in cart, and checks that it is their only holder.
func checkOut(ctx context.Context, l fencelock.Locker, articles []article, cart []int) error {
	names := make([]string, len(cart))
	for i, index := range cart {
		names[i] = fmt.Sprint(index)
	}
	return fencelock.WithLocks(ctx, l, names, func(_ context.Context, tokens []fencelock.Token) error {
		for i, index := range cart {
			a := &articles[index]
			if a.inUse.Swap(true) {
				return fmt.Errorf("%s has two holders", names[i])
			}
			defer a.inUse.Store(false)
			if last := a.lastToken.Swap(int64(tokens[i])); last >= int64(tokens[i]) {
				return fmt.Errorf("%s has the token %d after %d", names[i], tokens[i], last)
			}
		}
		return nil
	})
}
