package semaphore

import (
	"context"
	"errors"
	"fmt"
	"math"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/mem"
)

func TestTheCostOfACallDoesNotDependOnTheNumberOfSlots(t *testing.T) {
	for _, n := range []int{10_000_000, math.MaxInt} {
		s := New(open(t, mem.NewServer()), n)
		for _, acquire := range []func(context.Context, string, ...fencelock.Option) (fencelock.Lock, error){
			s.Acquire, s.TryAcquire,
		} {
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			lock, err := acquire(t.Context(), "a")
			runtime.ReadMemStats(&after)
			require.NoError(t, err)
			require.Less(t, after.TotalAlloc-before.TotalAlloc, uint64(1<<20), "bytes for %d slots", n)
			testlock.Release(t, lock)
		}
	}
}

func TestANameThatIsTooLongToWaitForIsRefusedWhileItIsFree(t *testing.T) {
	server := mem.NewServer()
	server.Fail(errors.New("a request was sent"))
	for n, limit := range map[int]int{1: 8175, 1_000_000: 8175, 1_000_001: 8174} {
		s, name := New(open(t, server), n), strings.Repeat("x", limit+1)
		_, tried := s.TryAcquire(t.Context(), name)
		_, waited := s.Acquire(t.Context(), name, fencelock.Wait(0))
		for _, err := range []error{tried, waited} {
			require.ErrorContains(t, err, fmt.Sprintf("has %d bytes, at most %d are allowed", limit+1, limit))
			require.Less(t, len(err.Error()), 200, "the error must not repeat the name")
		}
	}
}

func TestACallerCanWaitForTheLongestName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, name := New(open(t, mem.NewServer()), 1), strings.Repeat("x", 8175)
		testlock.Release(t, testlock.Acquire(t, s, name, fencelock.MinHold(time.Second)))
		require.NoError(t, fencelock.WithLock(t.Context(), s, name, nothing))
	})
}
