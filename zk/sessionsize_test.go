package zk_test

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/zk"
)

// With this prefix, a few hundred locks fill a session.
var longPrefix = strings.Repeat(strings.Repeat("p", 199)+"/", 30)

// locksThatFit follows the formula of the package comment, for names of three bytes.
func locksThatFit(prefix string) int { return 2_000_000 / (57 + len(prefix) + len("000")) }

func TestTheLockThatWouldBeTooManyIsRefused(t *testing.T) {
	t.Parallel()
	prefix := testserver.Prefix(t) + longPrefix
	l := open(t, one(testserver.SharedZooKeeper(t)), fencelock.Prefix(prefix))
	var names []string
	for i := range locksThatFit(prefix) + 1 {
		names = append(names, fmt.Sprintf("%03d", i))
	}
	// On a busy machine, hundreds of grants can outlast the limit that is meant for one.
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	defer cancel()
	err := fencelock.WithLocks(ctx, l, names, func(context.Context, []fencelock.Token) error { return nil })
	require.ErrorContains(t, err, "too many locks")

	var last fencelock.Lock
	for _, name := range names[1:] { // so WithLocks has left nothing behind
		last = acquire(t, l, name)
	}
	_, err = l.Acquire(long(t), "new")
	require.ErrorContains(t, err, "too many locks")
	_, err = l.TryAcquire(long(t), "new")
	require.ErrorContains(t, err, "too many locks")
	require.NotErrorIs(t, err, fencelock.ErrHeld)
	release(t, last)
	acquire(t, l, "new")
}

// The paths of these locks together exceed the limit for one request.
func TestLocksWithALongPrefixAreRenewed(t *testing.T) {
	t.Parallel()
	const count = 100
	var renewals atomic.Int32
	var failure atomic.Pointer[error]
	observe := fencelock.Observe(func(_ context.Context, e fencelock.Event) {
		if e.Kind != fencelock.EventRenew {
			return
		}
		if e.Err != nil {
			failure.Store(&e.Err)
		}
		renewals.Add(1)
	})
	prefix := fencelock.Prefix(testserver.Prefix(t) + longPrefix)
	l := open(t, one(testserver.SharedZooKeeper(t)), prefix, observe)
	var locks []fencelock.Lock
	for i := range count {
		locks = append(locks, acquire(t, l, fmt.Sprintf("%03d", i)))
	}
	lease.RenewNow(locks...)
	eventually(t, func() bool { return renewals.Load() >= count }, "each lock is renewed")
	if err := failure.Load(); err != nil {
		require.NoError(t, *err)
	}
}

// The server writes the paths of all nodes of a session into one record when the session ends. If
// that exceeds 2 MiB, it cannot read its own log.
func TestTheServerRestartsAfterTheEndOfAFullSession(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	t.Parallel()
	z := testserver.StartZooKeeper(t)
	l := open(t, one(z), fencelock.Prefix(longPrefix))
	fit := locksThatFit(longPrefix)
	for i := range fit * 5 / 4 {
		if _, err := l.Acquire(long(t), fmt.Sprintf("%03d", i)); i < fit {
			require.NoError(t, err)
		}
	}
	require.NoError(t, zk.CloseSession(long(t), l))
	z.Kill()
	z.Restart()
	testlock.Cycle(t, open(t, one(z), fencelock.Prefix(longPrefix)), "000")
}
