package redis_test

import (
	"strings"
	"testing"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/option"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/semaphore"
)

func TestALookNeedsNoFurtherRights(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	s.Do(strings.Fields("ACL SETUSER app on >pw ~fencelock/* -@all +eval +evalsha +exists")...)
	narrow := dial(t, s.Addr(), func(o *goredis.Options) { o.Username, o.Password = "app", "pw" })
	testlock.SkipsHeld(t, open(t, dial(t, s.Addr())), open(t, narrow), "n")
}

// The client would send a read to a replica, which may have missed a release.
func TestALookInAClusterNeedsAHashTagAndAsksThePrimary(t *testing.T) {
	t.Parallel()
	c := testserver.RedisCluster(t)
	replica := c.AddReplica(c.Node("{tag}"))
	client := goredis.NewClusterClient(&goredis.ClusterOptions{
		Addrs: c.Addrs(), ReadTimeout: patience, ReadOnly: true, RouteRandomly: true,
	})
	t.Cleanup(func() { _ = client.Close() })
	holder, l := open(t, client), open(t, client)
	testlock.SkipsHeld(t, holder, l, "{tag}")
	require.Zero(t, replica.Calls("eval", "evalsha"))

	for name, want := range map[string]int{"{tag}": 2, "plain": 50} {
		for range 50 {
			testlock.Try(t, semaphore.New(holder, 50), name)
		}
		var attempts int
		count := func(o *option.Set) {
			if o.Look.For != nil { // the engine applies the options, once for each attempt
				attempts++
			}
		}
		_, err := semaphore.New(l, 50).TryAcquire(long(t), name, count)
		require.ErrorIs(t, err, fencelock.ErrHeld)
		require.Equal(t, want, attempts, name)
	}
	mixed := []string{"{tag}2", "{tag}3", "other"}
	require.Equal(t, mixed, testlock.NotHeld(t, l, mixed...))
	require.NotContains(t, c.Node("{tag}").Info("errorstats"), "errorstat_CROSSSLOT")
}

func TestAHookSeesALookAsTheClientsOwnMethodMakesIt(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	client := dial(t, s.Addr())
	client.AddHook(&comparing{t: t, unused: dial(t, s.Addr()), seen: make(map[string]bool)})
	testlock.SkipsHeld(t, open(t, dial(t, s.Addr())), open(t, client), "n")
}

// A cluster of one node is like a proxy that refuses keys of several hash slots.
func TestALookAcrossHashSlotsFailsOnlyOnce(t *testing.T) {
	t.Parallel()
	node := testserver.RedisCluster(t).Nodes[0]
	l := open(t, dial(t, node.Addr()))
	for range 3 {
		require.Equal(t, []string{"a", "c"}, testlock.NotHeld(t, l, "a", "c"))
	}
	require.Equal(t, "count=1", node.Info("errorstats")["errorstat_CROSSSLOT"])
}

func TestALookDoesNotBelieveAFormerPrimary(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	holder, l := open(t, dial(t, s.Addr())), open(t, dial(t, s.Addr()))
	testlock.Acquire(t, holder, "a")
	require.Equal(t, []string{"b"}, testlock.NotHeld(t, l, "a", "b"))
	s.Do("CONFIG", "SET", "min-replicas-to-write", "1")
	defer s.Do("CONFIG", "SET", "min-replicas-to-write", "0")
	require.Equal(t, []string{"a", "b"}, testlock.NotHeld(t, l, "a", "b"))
}
