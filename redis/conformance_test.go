package redis_test

import (
	"os/exec"
	"regexp"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/locktest"
	"github.com/fencelock/fencelock/redis"
)

func TestConformance(t *testing.T) {
	t.Parallel()
	server := testserver.StartRedis(t)
	broken := testserver.StartRedis(t)
	broken.Do("ACL", "SETUSER", "default", "-@scripting")
	runConformance(t, server, broken, func(_ testing.TB, client *goredis.Client) redis.Client { return client })
}

// runConformance runs the suite with the clients that wrap returns.
func runConformance(t *testing.T, server, broken *testserver.Redis, wrap func(testing.TB, *goredis.Client) redis.Client) {
	open := func(t testing.TB, addr string, opts []fencelock.Option, set ...func(*goredis.Options)) locktest.Locker {
		l, err := redis.New(wrap(t, dial(t, addr, set...)), opts...)
		if err != nil {
			t.Fatal(err)
		}
		return l
	}
	locktest.Run(t, locktest.Backend{
		New: func(t testing.TB, opts ...fencelock.Option) locktest.Locker { return open(t, server.Addr(), opts) },
		Via: func(t testing.TB, opts ...fencelock.Option) (locktest.Locker, locktest.Link) {
			p := testserver.NewProxy(t, server.Addr())
			return open(t, p.Addr(), opts, defaultTimeouts), testserver.Link{Proxy: p}
		},
		Refused: func(t testing.TB, opts ...fencelock.Option) locktest.Locker {
			p := testserver.NewProxy(t, server.Addr())
			p.Cut()
			return open(t, p.Addr(), opts)
		},
		Broken: func(t testing.TB, opts ...fencelock.Option) locktest.Locker {
			return open(t, broken.Addr(), opts)
		},
		Delete:   func(_ testing.TB, name string) { server.Do("DEL", "fencelock/"+name) },
		Residue:  func(testing.TB) []string { return residue(server) },
		Commands: func(testing.TB) int { return server.Calls("EVAL", "EVALSHA", "SUBSCRIBE") },
		TTL:      2 * time.Second,
		Queues:   true,
		Features: locktest.MinHold | locktest.Holder | locktest.Shared,
		Scope:    locktest.ScopeDriver,
		Worker:   func(testing.TB) *exec.Cmd { return locktest.Self(addrEnv + "=" + server.Addr()) },
	})
}

// remains matches the keys that remain for a while: floors, the state of a name, and notes about cancelled attempts.
var remains = regexp.MustCompile(`}[^}]*:(state|floor|[0-9a-f]{32}):fencelock$`)

// residue lists locks, queues and subscriptions.
func residue(server *testserver.Redis) (left []string) {
	for _, k := range server.Do("KEYS", "*").([]any) {
		if key := k.(string); !remains.MatchString(key) {
			left = append(left, key)
		}
	}
	for _, c := range server.Do("PUBSUB", "CHANNELS").([]any) {
		left = append(left, "channel "+c.(string))
	}
	return left
}

func TestFenceConformance(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	locktest.RunFence(t, func(t testing.TB) fencelock.Fence { return newFence(t, dial(t, s.Addr())) })
}

func TestPrunableFenceConformance(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	locktest.RunFence(t, func(t testing.TB) fencelock.Fence { return newFence(t, dial(t, s.Addr()), prunable) })
}

func TestTokensConformance(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	locktest.RunTokens(t, func(t testing.TB) fencelock.TokenSource {
		source, err := redis.NewTokens(dial(t, s.Addr()))
		require.NoError(t, err)
		return source
	})
}
