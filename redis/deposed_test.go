package redis_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

// Nobody demotes the former primary. It refuses writes only because it has lost its replica.
func TestAPrimaryWithoutItsReplicasGivesTheFenceNoOldValue(t *testing.T) {
	t.Parallel()
	pair := testserver.RedisPair(t)
	former, present := newFence(t, dial(t, pair.Primary.Addr())), newFence(t, dial(t, pair.Replica.Addr()))
	require.NoError(t, former.Set(long(t), "n", 7, "data", "old"))
	pair.WaitSynced()
	pair.Promote()
	requireReplicas(t, pair.Primary)
	require.NoError(t, present.Set(long(t), "n", 7, "data", "new"))

	require.ErrorContains(t, former.Get(long(t), "n", 7, "data").Err(), "NOREPLICAS")
	require.ErrorContains(t, former.Admit(long(t), "n", 7), "NOREPLICAS")
	_, err := former.Do(long(t), "n", 7, "return redis.call('GET', KEYS[1])", []string{"data"})
	require.ErrorContains(t, err, "NOREPLICAS")
}

// requireReplicas makes s refuse writes, once it has noticed that it has no replica.
func requireReplicas(t *testing.T, s *testserver.Redis) {
	s.Do("CONFIG", "SET", "min-replicas-to-write", "1")
	eventually(t, func() bool { return s.Info("replication")["min_slaves_good_slaves"] == "0" }, "the replica is gone")
}

// waysToBeHeld has each way in which a script finds a lock held. block makes s refuse an attempt with
// opts for the name "n".
var waysToBeHeld = map[string]struct {
	block func(t *testing.T, s *testserver.Redis)
	opts  []fencelock.Option
}{
	"a writer meets a holder":         {holdAlone, nil},
	"a reader meets a holder":         {holdAlone, []fencelock.Option{fencelock.Shared()}},
	"a reader meets a waiting writer": {waitBehindReader, []fencelock.Option{fencelock.Shared()}},
}

func holdAlone(_ *testing.T, s *testserver.Redis) {
	s.Do("SET", "fencelock/n", "0123456789abcdef0123456789abcdef:1798540000000000:1798540000000000", "EX", "3600")
}

func waitBehindReader(t *testing.T, s *testserver.Redis) {
	const channel, writer = "waiter", "0123456789abcdef0123456789abcdef"
	subscription := dial(t, s.Addr()).Subscribe(t.Context(), channel)
	t.Cleanup(func() { _ = subscription.Close() })
	_, err := subscription.Receive(long(t))
	require.NoError(t, err)
	s.Do("SET", "fencelock/n", "shared:1798540000000000:1798540000000000:reader+", "EX", "3600")
	s.Do("RPUSH", queueOf("fencelock/n"), writer+" listen 3600000 1 0 "+channel)
}

func TestAFormerPrimaryDoesNotCallAFreeLockHeld(t *testing.T) {
	t.Parallel()
	for name, c := range waysToBeHeld {
		t.Run(name+"/demoted", func(t *testing.T) {
			t.Parallel()
			former, present := testserver.StartRedis(t), testserver.StartRedis(t)
			c.block(t, former) // the release has reached only the present primary
			address := testserver.NewProxy(t, former.Addr())
			client := dial(t, address.Addr())
			l := open(t, client)
			fillPool(t, client, 3)
			demote(t, former)
			address.RetargetNew(present.Addr())

			lock, err := l.TryAcquire(long(t), "n", c.opts...)
			require.NoError(t, err)
			release(t, lock)
		})
		t.Run(name+"/without replicas", func(t *testing.T) {
			t.Parallel()
			s := testserver.StartRedis(t)
			c.block(t, s)
			l := open(t, dial(t, s.Addr()))
			requireReplicas(t, s)
			defer s.Do("CONFIG", "SET", "min-replicas-to-write", "0") // lets the Locker clean up

			_, err := l.TryAcquire(long(t), "n", c.opts...)
			require.ErrorContains(t, err, "NOREPLICAS")
			require.NotErrorIs(t, err, fencelock.ErrHeld)
		})
	}
}

func TestOtherRefusalsToWriteDoNotHideThatALockIsHeld(t *testing.T) {
	t.Parallel()
	for server, setUp := range map[string][]string{
		"a healthy server":        {"PING"},
		"a full server":           {"CONFIG", "SET", "maxmemory", "1"},
		"an account without HDEL": {"ACL", "SETUSER", "default", "-hdel"},
	} {
		for name, c := range waysToBeHeld {
			t.Run(server+"/"+name, func(t *testing.T) {
				t.Parallel()
				s := testserver.StartRedis(t)
				c.block(t, s)
				l := open(t, dial(t, s.Addr()), fencelock.TTL(time.Hour))
				cycle(t, l, "loads the script", c.opts...)
				s.Do(setUp...)

				_, err := l.TryAcquire(long(t), "n", c.opts...)
				require.ErrorIs(t, err, fencelock.ErrHeld)
			})
		}
	}
}
