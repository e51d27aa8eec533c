package harness

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/test/compat/peer"
)

// Break lets second break the lock of first.
func Break(t *testing.T, name string, first, second Process) {
	token := first.Do(t, peer.Acquire, name, 0)
	second.Do(t, peer.Break, name, token)
	require.Greater(t, second.LockOnce(t, name), token)
	first.Expect(t, peer.Lost, peer.Request{Op: peer.Release, Name: name, Token: token})
}

// MinHold checks that second waits for the MinHold of first.
func MinHold(t *testing.T, name string, first, second Process) {
	const hold = time.Second
	began := time.Now()
	token := first.Expect(t, "", peer.Request{Op: peer.Acquire, Name: name, MinHold: hold})
	first.Do(t, peer.Release, name, token)
	require.Greater(t, second.LockOnce(t, name), token)
	require.GreaterOrEqual(t, time.Since(began), hold)
}
