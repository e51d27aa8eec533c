package redis_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/mem"
)

// This test of fencelock.WithLocks is here and not in the root package. Otherwise every module that imports
// the root package would need the checksums of our clients and servers.
func TestWithLocksNeverDeadlocks(t *testing.T) {
	t.Run("mem", func(t *testing.T) {
		server := mem.NewServer()
		competeForSubsets(t, func() fencelock.Locker {
			locker, err := mem.New(server)
			return testlock.Open(t, locker, err)
		})
		require.Eventually(t, func() bool { return len(server.Held()) == 0 }, 10*time.Second, time.Millisecond)
	})
	t.Run("redis", func(t *testing.T) {
		server := testserver.StartRedis(t)
		competeForSubsets(t, func() fencelock.Locker {
			return open(t, dial(t, server.Addr()))
		})
		locks := func() []any { // without the records that stay for a while
			var left []any
			for i := range subsetNames {
				if server.Do("EXISTS", fmt.Sprint("fencelock/", i)).(int64) > 0 {
					left = append(left, i)
				}
			}
			return left
		}
		require.Eventually(t, func() bool { return len(locks()) == 0 }, 10*time.Second, 10*time.Millisecond)
	})
}

const subsetNames = 6

// competeForSubsets has 16 goroutines of four Lockers ask for random names in a random order, some of
// them with a short timeout.
func competeForSubsets(t *testing.T, open func() fencelock.Locker) {
	calls := rounds(20, 300) // of each goroutine
	var inUse [subsetNames]atomic.Bool
	var got atomic.Int32
	var all sync.WaitGroup
	for range 4 {
		locker := open()
		for range 4 {
			all.Go(func() {
				for range calls {
					picked := rand.Perm(subsetNames)[:1+rand.IntN(3)]
					var names []string
					for _, i := range picked {
						names = append(names, fmt.Sprint(i))
					}
					ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
					impatient := rand.IntN(3) == 0
					if impatient {
						cancel()
						ctx, cancel = context.WithTimeout(t.Context(), time.Duration(rand.IntN(3000))*time.Microsecond)
					}
					err := fencelock.WithLocks(ctx, locker, names, func(context.Context, []fencelock.Token) error {
						for _, i := range picked {
							if inUse[i].Swap(true) {
								t.Errorf("two hold %d", i)
							}
						}
						time.Sleep(time.Duration(rand.IntN(200)) * time.Microsecond)
						for _, i := range picked {
							inUse[i].Store(false)
						}
						got.Add(1)
						return nil
					})
					cancel()
					if err != nil && !impatient {
						t.Errorf("%v: %v", names, err)
					}
				}
			})
		}
	}
	all.Wait()
	t.Logf("%d of %d calls got their locks", got.Load(), 16*calls)
	require.Greater(t, int(got.Load()), 16*calls/2)
}
