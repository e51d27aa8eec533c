package redis

import (
	"context"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/testlock"
)

// A share expires by itself, and each release that stays queued delays Close in an outage.
func TestAnUnsentReleaseOfAShareIsDroppedWhenItsCallerGivesUp(t *testing.T) {
	t.Parallel()
	d, s := startDriver(t)
	r := attempt("1", true)
	g := mustTry(t, d, r)
	g.State = grantState{mayHaveDuplicate: false} // after a slow grant, the release must stay queued

	// A client that has never had a reply counts as stalled at once, so our calls stay queued.
	client := goredis.NewClient(&goredis.Options{Addr: s.Addr(), PoolSize: 1, ReadTimeout: time.Minute})
	t.Cleanup(func() { _ = client.Close() })
	l, err := New(client)
	testlock.Open(t, l, err)
	brief := func() context.Context {
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		t.Cleanup(cancel)
		return ctx
	}

	s.Pause()
	_, err = l.driver.Try(brief(), attempt("2", false)) // occupies the only connection
	require.ErrorIs(t, err, context.DeadlineExceeded)
	require.ErrorIs(t, l.driver.Release(brief(), r, g), context.DeadlineExceeded)
	s.Resume()
	require.NoError(t, l.Close(testlock.Long(t))) // waits for all queued calls

	require.NoError(t, renewOne(d, r, g), "the release was sent")
}
