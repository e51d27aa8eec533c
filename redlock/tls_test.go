package redlock

import (
	"crypto/tls"
	"strconv"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

// fullTLSPool returns a client with size idle connections.
func fullTLSPool(t *testing.T, s *testserver.Redis, size int) *redis.Client {
	client := redis.NewClient(&redis.Options{
		Addr: s.ListenTLS(), TLSConfig: &tls.Config{InsecureSkipVerify: true}, PoolSize: size,
	})
	t.Cleanup(func() { _ = client.Close() })
	for range size {
		conn := client.Conn()
		defer conn.Close()
		require.NoError(t, conn.Ping(t.Context()).Err())
	}
	return client
}

func TestALockOutlivesItsIdleTLSConnections(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	t.Parallel()
	for _, size := range []int{40, 160} {
		t.Run(strconv.Itoa(size), func(t *testing.T) {
			t.Parallel()
			const ttl = 15 * time.Second
			e := start(t, 3)
			var nodes []redis.UniversalClient
			for _, s := range e {
				nodes = append(nodes, fullTLSPool(t, s, size))
			}
			l, err := New(nodes, fencelock.TTL(ttl), fencelock.Holder("")) // the default NodeTimeout
			lock := testlock.Acquire(t, testlock.Open(t, l, err), "n")
			for _, s := range e {
				s.Do("CLIENT", "KILL", "TYPE", "normal")
			}
			select {
			case <-lock.Lost():
				t.Fatal(lock.Err())
			case <-time.After(ttl):
			}
			testlock.Release(t, lock)
		})
	}
}
