package redis

import (
	"context"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/test/testlock"
)

// A share expires by itself, and each release that stays queued delays Close in an outage.
func TestAnUnsentReleaseOfAShareIsDroppedWhenItsCallerGivesUp(t *testing.T) {
	t.Parallel()
	d, s := startDriver(t)
	r := attempt("1", true)
	g := mustTry(t, d, r)
	g.State = grantState{mayHaveDuplicate: false} // after a slow grant, the release must stay queued

	// Once a call waits on each connection of the client, further ones stay in our queue.
	client := goredis.NewClient(&goredis.Options{Addr: s.Addr(), PoolSize: 2, ReadTimeout: time.Minute})
	t.Cleanup(func() { _ = client.Close() })
	l, err := New(client)
	testlock.Open(t, l, err)
	brief := func() context.Context {
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		t.Cleanup(cancel)
		return ctx
	}

	s.Pause()
	for i, id := range []string{"2", "3"} { // these occupy both connections
		testlock.Eventually(t, func() bool {
			_, err = l.driver.Try(brief(), attempt(id, false))
			return int(client.PoolStats().TotalConns) > i
		}, "the attempt has a connection")
		require.ErrorIs(t, err, context.DeadlineExceeded)
	}
	require.ErrorIs(t, l.driver.Release(brief(), r, g), context.DeadlineExceeded)
	s.Resume()
	require.NoError(t, l.Close(testlock.Long(t))) // waits for all queued calls

	require.NoError(t, renewOne(d, r, g), "the release was sent")
}
