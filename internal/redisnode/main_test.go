package redisnode

import (
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"

	"github.com/fencelock/fencelock/internal/test/testserver"
)

func TestMain(m *testing.M) {
	logging.Disable() // go-redis logs each failed dial, and we stop servers on purpose
	testserver.Main(m)
}

// clientTimeout outlasts the ctx of long. With the 5 s of go-redis, a stall would make the client
// send a request again.
const clientTimeout = time.Minute

// defaultTimeouts is for tests in which the client has to give up by itself.
func defaultTimeouts(o *redis.Options) { o.ReadTimeout, o.DialTimeout = 0, 0 }

func dial(t testing.TB, addr string, set ...func(*redis.Options)) *redis.Client {
	t.Helper()
	o := &redis.Options{Addr: addr, ReadTimeout: clientTimeout, DialTimeout: clientTimeout}
	for _, f := range set {
		f(o)
	}
	c := redis.NewClient(o)
	t.Cleanup(func() { _ = c.Close() })
	return c
}

func open(t testing.TB, client Client) *Node {
	t.Helper()
	n, err := New(client)
	if err != nil {
		t.Fatal(err)
	}
	return n
}
