package redlock

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/mem"
)

func TestOverlappingCarts(t *testing.T) {
	t.Parallel()
	nodes := start(t, 3)
	testlock.OverlappingCarts(t, func() fencelock.Locker { return dialWithoutTimeouts(t, nodes.addrs()) })
}

// A lock under such a name would take the place of the token counter or the queue of x.
func TestACartRefusesAReservedNameInEachPlace(t *testing.T) {
	t.Parallel()
	l := dialWithoutTimeouts(t, start(t, 1).addrs())
	for _, key := range ownKeys("x")[1:] {
		reserved := strings.TrimPrefix(key, "fencelock/")
		for _, others := range [][]string{{"~"}, {"a"}, {"a", "b", "c", "~"}} {
			err := fencelock.WithLocks(t.Context(), l, append(others, reserved), func(ctx context.Context, _ []fencelock.Token) error {
				_, failure := l.TryAcquire(ctx, "x")
				return failure
			})
			require.ErrorContains(t, err, "reserved", others)
		}
	}
}

// busySource is a token source that counts the calls that overlap.
type busySource struct {
	fencelock.TokenSource
	busy     atomic.Bool
	overlaps atomic.Int32
}

func (s *busySource) Next(ctx context.Context, name string) (fencelock.Token, error) {
	if s.busy.Swap(true) {
		s.overlaps.Add(1)
	}
	defer s.busy.Store(false)
	time.Sleep(time.Millisecond) // the round trip to its server
	return s.TokenSource.Next(ctx, name)
}

// Each call of a source in SQL takes a connection, and hundreds would exceed the server's limit.
func TestACartAsksItsTokenSourceInTurn(t *testing.T) {
	t.Parallel()
	source, names := &busySource{TokenSource: mem.NewTokens()}, strings.Split("abcdefghijklmnopqrst", "")
	l := dialWithoutTimeouts(t, start(t, 3).addrs(), Tokens(source))
	require.NoError(t, fencelock.WithLocks(testlock.Long(t), l, names, func(context.Context, []fencelock.Token) error { return nil }))
	require.Zero(t, source.overlaps.Load())
}
