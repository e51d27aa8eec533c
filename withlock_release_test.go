package fencelock_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/mem"
)

// The process may exit as soon as the call has returned.
func TestACancelledWithLockWaitsForASlowRelease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := mem.NewServer()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		require.NoError(t, fencelock.WithLock(ctx, newLocker(server), "a", func(context.Context, fencelock.Token) error {
			cancel()
			server.Pause()
			time.AfterFunc(time.Second, server.Resume)
			return nil
		}))
		require.Empty(t, server.Held())
	})
}

func TestASilentServerDelaysWithLockForFiveSeconds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := mem.NewServer()
		locker, start := newLocker(server, fencelock.TTL(time.Hour)), time.Now()
		err := fencelock.WithLock(t.Context(), locker, "a", func(context.Context, fencelock.Token) error {
			server.Pause()
			return nil
		})
		took := time.Since(start)
		server.Resume()
		require.NoError(t, locker.Close(t.Context()))
		require.NoError(t, err)
		require.Equal(t, 5*time.Second, took)
	})
}
