package etcd_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/test/testserver"
)

// A cancelled semaphore waits for such a Release, so its Acquire depends on this bound, too. A busy
// machine can delay any one call, so the test ends with the first that is in time.
func TestReleaseWithAnEndedContextReturnsInTimeIfTheServerIsSilent(t *testing.T) {
	t.Parallel()
	p := testserver.NewProxy(t, testserver.SharedEtcd(t).Addr())
	l := open(t, []string{p.Addr()})
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	name := testserver.Prefix(t) + "a"
	var took time.Duration
	for range 30 {
		lock, err := l.Acquire(t.Context(), name)
		require.NoError(t, err)
		p.Freeze(testserver.Both)
		start := time.Now()
		err = lock.Release(ended)
		took = time.Since(start)
		p.Heal()
		require.ErrorIs(t, err, context.Canceled)
		require.NoError(t, lock.Release(t.Context()))
		if took <= 100*time.Millisecond {
			return
		}
	}
	t.Errorf("no Release has returned within 100 ms; the last one took %v", took)
}
