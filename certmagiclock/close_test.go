package certmagiclock_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/caddyserver/certmagic"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/certmagiclock"
	"github.com/fencelock/fencelock/mem"
)

func TestCloseKeepsALockUntilCertmagicUnlocksIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, server := t.Context(), mem.NewServer()
		locker, err := mem.New(server)
		require.NoError(t, err)
		storage, err := certmagiclock.Storage(unlocked{}, locker)
		require.NoError(t, err)
		require.NoError(t, storage.Lock(ctx, "order"))
		ok, err := storage.(certmagic.TryLocker).TryLock(ctx, "update")
		require.NoError(t, err)
		require.True(t, ok)

		closing, cancel := context.WithTimeout(ctx, 5*time.Minute) // many TTLs
		defer cancel()
		require.ErrorIs(t, locker.Close(closing), context.DeadlineExceeded)
		require.Equal(t, []string{"order", "update"}, server.Held())

		require.NoError(t, storage.Unlock(ctx, "order"))
		require.NoError(t, storage.Unlock(ctx, "update"))
		require.Empty(t, server.Held())
		require.NoError(t, locker.Close(ctx))
	})
}
