package mistakes

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/mem"
)

// These are the unit tests of docs/testing.md.

func TestTheFenceRefusesAHolderThatHasNotNoticedItsLoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, server, r := t.Context(), mem.NewServer(), &report{fence: mem.NewFence()}
		first, second := newMem(t, server), newMem(t, server)
		err := r.write(ctx, first, "old", func() {
			server.Expire("report") // first notices this only at its next renewal
			require.NoError(t, r.write(ctx, second, "new", func() {}))
		})
		require.ErrorIs(t, err, fencelock.ErrStale)
		require.Equal(t, "new", r.text)
	})
}

// report is a piece of data behind a fence.
type report struct {
	fence *mem.Fence
	text  string
}

// write is the code under test. It calls meanwhile between the grant and the write.
func (r *report) write(ctx context.Context, locker fencelock.Locker, text string, meanwhile func()) error {
	return fencelock.WithLock(ctx, locker, "report", func(ctx context.Context, token fencelock.Token) error {
		meanwhile()
		return r.fence.Write(ctx, "report", token, func() error { r.text = text; return nil })
	})
}

func newMem(t *testing.T, s *mem.Server, opts ...fencelock.Option) *mem.Locker {
	l, err := mem.New(s, opts...)
	require.NoError(t, err)
	t.Cleanup(func() { l.Close(context.Background()) })
	return l
}

// The holder's ctx ends before its lock expires, so it gets ErrLost, and its write never reaches
// the fence. This test would therefore pass without a fence, too.
func TestAPausedHolderStops(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, server, r := t.Context(), mem.NewServer(), &report{fence: mem.NewFence()}
		first, second := newMem(t, server), newMem(t, server)
		err := r.write(ctx, first, "old", func() {
			first.Link().Freeze() // the renewals stop, as in a paused process
			require.NoError(t, r.write(ctx, second, "new", func() {}))
			first.Link().Heal()
		})
		require.ErrorIs(t, err, fencelock.ErrLost)
		require.Equal(t, "new", r.text)
		require.NotErrorIs(t, err, context.Canceled)
		require.NotErrorIs(t, err, fencelock.ErrStale)
	})
}
