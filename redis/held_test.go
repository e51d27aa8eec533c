package redis_test

import (
	"strings"
	"testing"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

func TestALookNeedsNoFurtherRights(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	s.Do(strings.Fields("ACL SETUSER app on >pw ~fencelock/* -@all +eval +evalsha +exists")...)
	narrow := dial(t, s.Addr(), func(o *goredis.Options) { o.Username, o.Password = "app", "pw" })
	testlock.SkipsHeld(t, open(t, dial(t, s.Addr())), open(t, narrow), "n")
}

func TestALookInAClusterNeedsAHashTag(t *testing.T) {
	t.Parallel()
	client := goredis.NewClusterClient(&goredis.ClusterOptions{Addrs: testserver.RedisCluster(t).Addrs(), ReadTimeout: patience})
	t.Cleanup(func() { _ = client.Close() })
	holder, l := open(t, client), open(t, client)
	testlock.SkipsHeld(t, holder, l, "{tag}")
	testlock.Acquire(t, holder, "a")
	require.Equal(t, []string{"a", "b"}, testlock.NotHeld(t, l, "a", "b"))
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
