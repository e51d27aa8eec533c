package redis_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

// The server answers a long command of a client without a password with a protocol error.
func TestAMissingPasswordIsNamed(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	p := testserver.NewProxy(t, s.Addr())
	used := open(t, dial(t, p.Addr()))
	cycle(t, used, "n")
	s.Do("CONFIG", "SET", "requirepass", "secret")
	p.Retarget(s.Addr()) // closes the connections, which would stay logged in

	for _, l := range []fencelock.Locker{open(t, dial(t, s.Addr())), used} {
		_, err := l.TryAcquire(long(t), "n")
		require.ErrorContains(t, err, "NOAUTH")
		_, err = l.Acquire(long(t), "n")
		require.ErrorContains(t, err, "NOAUTH")
		_, err = l.Acquire(long(t), "n", fencelock.Shared())
		require.ErrorContains(t, err, "NOAUTH")
	}
	require.ErrorContains(t, newFence(t, dial(t, s.Addr())).Set(long(t), "n", 1, "data", "x"), "NOAUTH")
}
