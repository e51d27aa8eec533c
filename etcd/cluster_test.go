package etcd_test

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

func TestConformanceOfACluster(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	t.Parallel()
	conform(t, testserver.EtcdCluster(t).Members...)
}

// TestCluster does to the members of one cluster what happens to members.
func TestCluster(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	t.Parallel()
	e := testserver.EtcdCluster(t)
	t.Run("Fence", func(t *testing.T) { fences(t, e.Addrs()) })

	// Held through a change of leader, with the same token.
	t.Run("LeaderKilledUnderAHeldLock", func(t *testing.T) {
		const ttl = 5 * time.Second
		leader := e.Leader()
		lock := acquire(t, open(t, e.Addrs(), fencelock.TTL(ttl)), "n")
		token := lock.Token()
		start := time.Now()
		leader.Kill()
		rest := others(e, leader)
		c := client(t, rest...)
		got := wants(t, c, open(t, rest, fencelock.TTL(ttl)), "n")
		// Without a renewal after the kill, it could not be valid for so long.
		eventually(t, func() bool { return lock.Err() != nil || lock.Valid() > ttl-time.Since(start) }, "lost or renewed")
		require.NoError(t, lock.Err())
		require.Empty(t, got, "two holders")
		require.Equal(t, token, lock.Token())
		release(t, lock)
		next := receive(t, got)
		require.Greater(t, next.Token(), token)
		release(t, next)
		empty(t, c, "n")
		leader.Restart()
	})

	// A client that knows other members uses them. One that does not is notified of the loss in time.
	t.Run("MemberPaused", func(t *testing.T) {
		member := e.Follower()
		rest := others(e, member)
		c := client(t, rest...)
		const ttl = 4 * time.Second
		onlyThere := open(t, []string{member.Addr()}, fencelock.TTL(ttl))
		anywhere := open(t, append([]string{member.Addr()}, rest...), fencelock.TTL(5*ttl))
		stuck, free := acquire(t, onlyThere, "stuck"), acquire(t, anywhere, "free")
		waits := wants(t, c, anywhere, "stuck")
		start := time.Now()
		member.Pause()
		defer member.Resume() // or a failure leaves it paused for the next subtests
		next := receive(t, waits)
		require.ErrorIs(t, stuck.Err(), fencelock.ErrLost, "the old holder knows before the next one has the lock")
		require.Equal(t, fencelock.Expired, lost(t, stuck).Reason)
		require.Greater(t, next.Token(), stuck.Token())
		eventually(t, func() bool { return free.Valid() > 5*ttl-time.Since(start) }, "renewed by another member")
		require.NoError(t, free.Err())
		release(t, free)
		release(t, next)
		member.Resume()
		release(t, acquire(t, onlyThere, "stuck"))
	})

	// The member that would notify the waiter of the release hangs.
	t.Run("WaiterOfAPausedMember", func(t *testing.T) {
		const ttl = 6 * time.Second
		lock := acquire(t, open(t, e.Addrs(), fencelock.TTL(time.Minute)), "n")
		got := wants(t, client(t, e.Addrs()...), open(t, e.Addrs(), fencelock.TTL(ttl)), "n")
		var member *testserver.Etcd
		eventually(t, func() bool {
			i := slices.IndexFunc(e.Members, func(m *testserver.Etcd) bool { return watchers(t, m) > 0 })
			if i >= 0 {
				member = e.Members[i]
			}
			return i >= 0
		}, "the waiter watches")
		member.Pause()
		defer member.Resume()
		_ = lock.Release(long(t)) // if it was the leader, this may go on in the background
		c := client(t, others(e, member)...)
		eventually(t, func() bool { return len(queue(t, c, "n")) == 1 }, "the lock is free")
		start := time.Now()
		next := receive(t, got)
		require.Less(t, time.Since(start), ttl+time.Second)
		_ = next.Release(long(t))
		empty(t, c, "n")
	})

	// Without a majority nobody gets a lock, and nobody waits longer than ctx says.
	t.Run("MajorityGone", func(t *testing.T) {
		leader := e.Leader()
		l := open(t, others(e, leader), fencelock.TTL(4*time.Second))
		lock := acquire(t, l, "n")
		member := e.Follower()
		leader.Kill()
		member.Kill()
		require.Equal(t, fencelock.Expired, lost(t, lock).Reason)
		_, err := l.Acquire(long(t), "m", fencelock.Wait(time.Second))
		require.Error(t, err)
		require.NotErrorIs(t, err, fencelock.ErrHeld)
		leader.Restart()
		member.Restart()
		again := acquire(t, l, "n")
		require.Greater(t, again.Token(), lock.Token())
		release(t, again)
	})
}

func others(e *testserver.Etcds, one *testserver.Etcd) []string {
	return slices.DeleteFunc(e.Addrs(), func(addr string) bool { return addr == one.Addr() })
}
