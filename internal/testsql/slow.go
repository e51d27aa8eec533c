package testsql

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/testlock"
)

// ReleaseOnASlowLink releases a lock whose server answers after delay, a tenth of the TTL. Release
// must allow for three round trips. A busy machine may need longer still, and then a second call
// waits for the result. The repetition needs a new connection, so the lock may expire first.
func ReleaseOnASlowLink(t *testing.T, lock fencelock.Lock, delay time.Duration) {
	t.Helper()
	start := time.Now()
	err := lock.Release(testlock.Long(t))
	if errors.Is(err, context.DeadlineExceeded) {
		require.Greater(t, time.Since(start), 3*delay+delay/2, "Release has given up too early")
		err = lock.Release(testlock.Long(t))
		if errors.Is(err, context.DeadlineExceeded) || errors.Is(err, fencelock.ErrLost) {
			require.Greater(t, time.Since(start), 7*delay, "the repetition has ended too early: %v", err)
			return
		}
	}
	require.NoError(t, err)
}
