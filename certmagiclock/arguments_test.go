package certmagiclock_test

import (
	"testing"
	"testing/synctest"

	"github.com/caddyserver/certmagic"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/certmagiclock"
	"github.com/fencelock/fencelock/internal/test/testargs"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/mem"
)

func TestErrorsDoNotRepeatAHugeName(t *testing.T) {
	locker, err := mem.New(mem.NewServer())
	require.NoError(t, err)
	storage, err := certmagiclock.Storage(unlocked{}, locker)
	require.NoError(t, err)
	testargs.RequireValidName(t, func(name string) error { return storage.Lock(t.Context(), name) })
	testargs.RequireValidName(t, func(name string) error { return storage.Unlock(t.Context(), name) })
}

func TestArgumentsOfLockAndUnlockMayBeReused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := mem.NewServer()
		l, err := mem.New(server)
		testlock.Open(t, l, err)
		var buf testargs.Buffer
		s, err := certmagiclock.Storage(&certmagic.FileStorage{Path: t.TempDir()}, l)
		require.NoError(t, err)
		for range 2 { // the second call waits until the first lock is lost, so the name has two locks
			server.Expire("a")
			require.NoError(t, s.Lock(testlock.Long(t), buf.String("a")))
			buf.Overwrite()
		}
		for range 2 {
			require.NoError(t, s.Unlock(t.Context(), buf.String("a")))
			buf.Overwrite()
		}
		require.Empty(t, server.Held())
	})
}
