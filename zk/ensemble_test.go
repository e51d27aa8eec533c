package zk_test

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/zk"
)

// TestEnsemble does to the members of one ensemble what happens to members.
func TestEnsemble(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	t.Parallel()
	e := testserver.ZooKeeperEnsemble(t)
	t.Run("Fence", func(t *testing.T) { fences(t, e.Addrs()) })

	t.Run("LeaderKilledUnderAHeldLock", func(t *testing.T) { killLeaderUnderAHeldLock(t, e) })

	// Another member takes the session over in time, or the holder is notified.
	t.Run("MemberOfTheSessionPaused", func(t *testing.T) {
		member := e.Follower()
		const ttl = 4 * time.Second
		onlyThere := open(t, []string{member.Addr()}, fencelock.TTL(ttl))
		const more = 5 * ttl // its heartbeats are less than ttl apart
		anywhere := open(t, e.Addrs(), fencelock.TTL(more))
		stuck, free := acquire(t, onlyThere, "stuck"), acquire(t, anywhere, "free")
		start := time.Now()
		member.Pause()
		next := acquire(t, open(t, others(e, member), fencelock.TTL(more)), "stuck")
		require.ErrorIs(t, stuck.Err(), fencelock.ErrLost, "the old holder knows before the next one has the lock")
		require.Equal(t, fencelock.Expired, lost(t, stuck).Reason)
		require.Greater(t, next.Token(), stuck.Token())
		release(t, next)
		eventually(t, func() bool { return free.Valid() > more/2-time.Since(start) }, "renewed by another member")
		require.NoError(t, free.Err())
		release(t, free)
		member.Resume()
	})
}

// The lock stays held while the ensemble elects a new leader.
func killLeaderUnderAHeldLock(t *testing.T, e *testserver.ZooKeepers) {
	const ttl = 30 * time.Second
	leader := e.Leader()
	rest := others(e, leader)
	lock := acquire(t, open(t, rest, fencelock.TTL(ttl), firstTo(leader.Addr())), "n")
	start := time.Now()
	leader.Kill()
	defer leader.Restart()
	require.NotEqual(t, leader.Addr(), e.Leader().Addr())
	c := client(t, rest...)
	got := wants(t, c, open(t, rest, fencelock.TTL(ttl)), "n")
	// Wait until the holder is notified, or a new heartbeat extends the lock.
	eventually(t, func() bool { return lock.Err() != nil || lock.Valid() > ttl/2-time.Since(start) }, "lost or renewed")
	require.NoError(t, lock.Err())
	require.Empty(t, got, "two holders")
	release(t, lock)
	next := receive(t, got)
	require.Greater(t, next.Token(), lock.Token())
	release(t, next)
	empty(t, c, "n")
}

// A follower answers reads from its own copy of the data, which may be stale.
func TestFollower(t *testing.T) {
	t.Parallel()
	e := testserver.LinkedZooKeepers(t, "syncLimit=150") // a member notices after 30 s that it is cut off
	t.Run("BehindItsLeader", func(t *testing.T) { tryAFreeLockOnAStaleFollower(t, e) })
	t.Run("BehindAWriterThatHasLeft", func(t *testing.T) { shareALockOnAStaleFollower(t, e) })
	t.Run("CutOffFromItsLeader", func(t *testing.T) { cutOffAFollower(t, e) })
}

// TryAcquire gets a lock that was released before the call, whatever the follower last saw of it.
func tryAFreeLockOnAStaleFollower(t *testing.T, e *testserver.ZooKeepers) {
	member := e.Follower()
	other, there := open(t, []string{e.Leader().Addr()}), client(t, member.Addr())
	for _, seen := range []string{"no container", "an empty queue", "a holder"} {
		t.Run(seen, func(t *testing.T) {
			l, name := open(t, []string{member.Addr()}), testserver.Prefix(t)
			for range 2 { // opens the session; after the second, l does not expect a new name
				testlock.Cycle(t, l, "warm-up")
				testlock.Cycle(t, other, "warm-up")
			}
			if seen != "no container" {
				testlock.Cycle(t, other, name)
			}
			var last fencelock.Lock
			if seen == "a holder" {
				last = acquire(t, other, name)
			}
			_, err := there.Sync("/")
			require.NoError(t, err)

			e.Lag(member, 300*time.Millisecond)
			defer e.Lag(member, 0)
			if last == nil {
				last = acquire(t, other, name)
			}
			release(t, last)
			lock, err := l.TryAcquire(long(t), name)
			require.NoError(t, err)
			require.Greater(t, lock.Token(), last.Token())
			release(t, lock)
		})
	}
}

// A writer that has stopped waiting keeps no reader out, although the follower still shows its node.
func shareALockOnAStaleFollower(t *testing.T, e *testserver.ZooKeepers) {
	leader, member, name := e.Leader().Addr(), e.Follower(), testserver.Prefix(t)
	l, c, there := open(t, []string{member.Addr()}), client(t, leader), client(t, member.Addr())
	for range 2 { // opens the session; after the second, l does not expect a new name
		testlock.Cycle(t, l, name, fencelock.Shared())
	}
	reader := acquire(t, open(t, []string{leader}), name, fencelock.Shared())
	writer := open(t, []string{leader})
	gaveUp := wants(t, c, writer, name)
	_, err := there.Sync("/")
	require.NoError(t, err)

	e.Lag(member, 300*time.Millisecond)
	defer e.Lag(member, 0)
	require.NoError(t, writer.Close(long(t)))
	require.ErrorIs(t, (<-gaveUp).Err, fencelock.ErrClosed)
	eventually(t, func() bool { _, n := zk.FirstOf(queue(t, c, name)); return n == 1 }, "the writer leaves")
	lock, err := l.TryAcquire(long(t), name, fencelock.Shared())
	require.NoError(t, err)
	release(t, lock)
	release(t, reader)
}

// The follower still says that the node exists when the leader has ended the
// session.
func cutOffAFollower(t *testing.T, e *testserver.ZooKeepers) {
	leader, member := e.Leader(), e.Follower()
	const ttl = expiringTTL // less than the time in which the follower notices
	l := open(t, []string{member.Addr()}, fencelock.TTL(ttl))
	c, there := client(t, leader.Addr()), client(t, member.Addr())
	lock := acquire(t, l, "cut")
	node := parent("cut") + "/" + queue(t, there, "cut")[0]
	e.CutOff(member)
	why := lost(t, lock)
	require.Equal(t, fencelock.Expired, why.Reason)
	require.Len(t, queue(t, c, "cut"), 1, "the holder is notified before the server deletes its node")
	eventually(t, func() bool { return len(queue(t, c, "cut")) == 0 }, "the leader ends the session")
	if exists, _, err := there.Exists(node); err == nil { // else the member has noticed, on a busy machine
		require.True(t, exists, "that reads prove nothing is what this test is about")
	}
	next := acquire(t, open(t, []string{leader.Addr()}, fencelock.TTL(ttl*4)), "cut")
	require.Greater(t, next.Token(), lock.Token())
	release(t, next)
	e.Heal(member)
	again := acquire(t, l, "cut")
	require.Greater(t, again.Token(), next.Token())
	release(t, again)
	empty(t, c, "cut")
}

func others(e *testserver.ZooKeepers, one *testserver.ZooKeeper) []string {
	return slices.DeleteFunc(e.Addrs(), func(addr string) bool { return addr == one.Addr() })
}
