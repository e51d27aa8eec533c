package compat

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/test/compat/harness"
	"github.com/fencelock/fencelock/internal/test/compat/peer"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

// handOverLongTTL checks that a waiter on Redis has its whole TTL, whether the release has granted
// the lock or only reserved it.
func handOverLongTTL(t *testing.T, binary string) {
	const ttl = 15 * time.Minute
	s := testserver.StartRedis(t)
	c := peer.Config{Kind: "redis", Addrs: []string{s.Addr()}}
	holder, waiter := startPresent(t, c), harness.StartOld(t, binary, c)
	token := holder.Do(t, peer.Acquire, "n", 0)
	for range 2 {
		granted := make(chan peer.Reply, 1)
		go func() { granted <- waiter.Call(peer.Request{Op: peer.Acquire, Name: "n", TTL: ttl}) }()
		testlock.Eventually(t, func() bool {
			return s.Do("LLEN", "fencelock/{fencelock/n}:queue:fencelock") == int64(1)
		}, "the waiter queues")
		holder.Do(t, peer.Release, "n", token)
		next := <-granted
		require.Empty(t, next.Err, waiter.Name)
		require.Greater(t, s.Do("PTTL", "fencelock/n"), (ttl - time.Minute).Milliseconds(), waiter.Name)
		require.Greater(t, next.Token, token, waiter.Name)
		holder, waiter, token = waiter, holder, next.Token
	}
}
