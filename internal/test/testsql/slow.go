package testsql

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

// ReleaseOnASlowLink releases a lock whose replies p delays by delay. Release must allow for three
// round trips. A busy machine may need longer still, and then a second call must succeed. That one
// gets a fast link, because the repetition needs a new connection before the lock expires.
func ReleaseOnASlowLink(t *testing.T, lock fencelock.Lock, p *testserver.Proxy, delay time.Duration) {
	t.Helper()
	start := time.Now()
	err := lock.Release(testlock.Long(t))
	if errors.Is(err, context.DeadlineExceeded) {
		require.Greater(t, time.Since(start), 3*delay+delay/2, "Release has given up too early")
		p.Delay(testserver.ToClient, 0, 0)
		err = lock.Release(testlock.Long(t))
	}
	require.NoError(t, err)
}
