package redis_test

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/redis"
)

func TestALockWithTooFewReplicasIsReleased(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	l := open(t, dial(t, s.Addr()), redis.MinReplicas(1, 20*time.Millisecond))
	for range 2 {
		_, err := l.Acquire(long(t), "n")
		require.ErrorIs(t, err, redis.ErrReplicas)
		require.NotErrorIs(t, err, fencelock.ErrHeld)
		eventually(t, func() bool { return s.Do("GET", "fencelock/n") == nil }, "it is released")
	}
}

func TestMinReplicas(t *testing.T) {
	t.Parallel()
	pair := testserver.RedisPair(t)
	s := pair.Primary
	opts := []fencelock.Option{redis.MinReplicas(1, patience-time.Second), fencelock.Holder("")} // else the name is added after 100 ms
	l, other := open(t, dial(t, s.Addr()), opts...), open(t, dial(t, s.Addr()), opts...)
	lock := acquire(t, l, "n")
	require.Equal(t, s.Do("GET", "fencelock/n"), pair.Replica.Do("GET", "fencelock/n"), "the replica has it when Acquire returns")
	_, err := other.TryAcquire(long(t), "n")
	require.ErrorIs(t, err, fencelock.ErrHeld)

	got := wants(t, s, other, "n")
	release(t, lock)
	next := receive(t, got)
	require.Equal(t, s.Do("GET", "fencelock/n"), pair.Replica.Do("GET", "fencelock/n"), "also when it was handed over")

	third := wants(t, s, l, "n")
	pair.Link.Cut()
	release(t, next)
	eventually(t, func() bool { timeOutWaits(s); return len(third) > 0 }, "the WAIT ends")
	r := <-third
	require.ErrorIs(t, r.Err, redis.ErrReplicas)
	eventually(t, func() bool { return s.Do("GET", "fencelock/n") == nil }, "it is released")
}

// timeOutWaits ends each WAIT as its timeout would.
func timeOutWaits(s *testserver.Redis) {
	for _, client := range s.Clients() {
		if strings.Contains(client, " cmd=wait ") {
			s.Do("CLIENT", "UNBLOCK", strings.TrimPrefix(strings.Fields(client)[0], "id="), "TIMEOUT")
		}
	}
}

func TestRefusedWaitReleases(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	s.Do("ACL", "SETUSER", "default", "-wait")
	l := open(t, dial(t, s.Addr()), redis.MinReplicas(1, 20*time.Millisecond), fencelock.TTL(time.Minute))
	_, err := l.Acquire(long(t), "n")
	require.ErrorContains(t, err, "NOPERM")
	eventually(t, func() bool { return s.Do("GET", "fencelock/n") == nil }, "undone")
}
