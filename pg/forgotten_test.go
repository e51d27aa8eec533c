package pg_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

func makeSynchronous(t *testing.T, pair *testserver.PGPair) {
	pair.Primary.Exec("ALTER SYSTEM SET synchronous_standby_names = '*'")
	pair.Primary.Exec("SELECT pg_reload_conf()")
	testlock.Eventually(t, func() bool {
		return len(pair.Primary.Strings("SELECT FROM pg_stat_replication WHERE sync_state = 'sync'")) == 1
	}, "the standby is synchronous")
}

// A release does not wait even for a synchronous standby, so the standby can still have the lease.
func TestALockerRepeatsAReleaseThatAFailoverHasLost(t *testing.T) {
	t.Parallel()
	pair := testserver.PostgresPair(t)
	migrate(t, pair.Primary)
	makeSynchronous(t, pair)
	p := testserver.NewProxy(t, pair.Primary.Addr())
	l := open(t, connect(t, pair.Primary.Via(p.Addr())), fencelock.TTL(time.Hour))
	cycle(t, l, "held")
	acquire(t, l, "held")
	cycle(t, l, "taken")
	acquire(t, open(t, connect(t, pair.Primary.Via(p.Addr())), fencelock.TTL(time.Hour)), "taken")
	kept, err := l.Acquire(long(t), "kept", fencelock.MinHold(time.Hour))
	require.NoError(t, err)
	release(t, kept)
	tried, awaited := acquire(t, l, "tried"), acquire(t, l, "awaited")
	cart := []string{"a", "b", "c"}
	require.NoError(t, fencelock.WithLocks(long(t), l, cart, func(context.Context, []fencelock.Token) error {
		pair.WaitSynced()
		pair.Link.Cut()
		return nil
	}))
	release(t, tried)
	release(t, awaited)
	p.Retarget(pair.Standby.Addr())
	_, err = l.Status(long(t), "tried")
	require.NoError(t, err, "it only reads")
	pair.Promote()
	require.Len(t, pair.Standby.Strings("SELECT FROM fencelock_locks WHERE owner IS NOT NULL"), 8)

	cycle(t, l, "new") // the pool moves on to the new primary
	require.Equal(t, []string{"tried", "a"}, testlock.NotHeld(t, l, "taken", "tried", "kept", "a"), "a semaphore asks for these")
	again, err := l.TryAcquire(long(t), "tried")
	require.NoError(t, err)
	require.Greater(t, again.Token(), tried.Token())
	require.Greater(t, cycle(t, l, "awaited"), awaited.Token())
	require.NoError(t, fencelock.WithLocks(long(t), l, cart, func(context.Context, []fencelock.Token) error { return nil }))
	for _, name := range []string{"held", "taken", "kept"} {
		status, err := l.Status(long(t), name)
		require.NoError(t, err)
		require.True(t, status.Held, name)
	}
}

// The standby lacks the release, and also the next grant, whose holder is still at work.
func TestALockerRepeatsNoReleaseAfterAnAsynchronousFailover(t *testing.T) {
	t.Parallel()
	t.Run("no synchronous standby", func(t *testing.T) {
		t.Parallel()
		pair := testserver.PostgresPair(t)
		migrate(t, pair.Primary)
		loseAReleaseAndTheNextGrant(t, pair, "on")
	})
	t.Run("commits do not wait for it", func(t *testing.T) {
		t.Parallel()
		pair := testserver.PostgresPair(t)
		migrate(t, pair.Primary)
		makeSynchronous(t, pair)
		loseAReleaseAndTheNextGrant(t, pair, "local")
	})
}

func loseAReleaseAndTheNextGrant(t *testing.T, pair *testserver.PGPair, synchronousCommit string) {
	p := testserver.NewProxy(t, pair.Primary.Addr())
	url := pair.Primary.Via(p.Addr()) + "&synchronous_commit=" + synchronousCommit
	former := open(t, connect(t, url), fencelock.TTL(time.Hour))
	next := open(t, connect(t, url), fencelock.TTL(time.Hour))
	single := acquire(t, former, "n")
	cart := []string{"a", "b", "c"}
	require.NoError(t, fencelock.WithLocks(long(t), former, cart, func(context.Context, []fencelock.Token) error {
		pair.WaitSynced()
		pair.Link.Cut()
		return nil
	}))
	release(t, single)
	names := append([]string{"n"}, cart...)
	for _, name := range names {
		acquire(t, next, name)
	}
	pair.Promote()
	p.Retarget(pair.Standby.Addr())
	for _, name := range names {
		_, err := former.TryAcquire(long(t), name)
		assert.ErrorIs(t, err, fencelock.ErrHeld, name)
	}
}
