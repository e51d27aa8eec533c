package testlock

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
)

// TryAtOnce makes so many simultaneous calls of TryAcquire, each for a name of its own, and returns
// the errors. The locks stay held.
func TryAtOnce(t testing.TB, l fencelock.Locker, calls int, opts ...fencelock.Option) (failures []error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	var mu sync.Mutex
	var all sync.WaitGroup
	for i := range calls {
		all.Go(func() {
			if _, err := l.TryAcquire(ctx, fmt.Sprint(t.Name(), i), opts...); err != nil {
				mu.Lock()
				defer mu.Unlock()
				failures = append(failures, err)
			}
		})
	}
	all.Wait()
	require.NoError(t, ctx.Err(), "the calls have not returned by themselves")
	return failures
}
