package redis_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/testlock"
	"github.com/fencelock/fencelock/internal/testserver"
)

func TestOnlyTheAttemptsThatLeftOurQueueAreUndoneAfterAStall(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	client := dial(t, s.Addr(), func(o *goredis.Options) { o.PoolSize = 1 })
	first, giveUp := context.WithCancel(testlock.Long(t))
	stall, resume := context.WithCancel(t.Context())
	defer resume()
	client.AddHook(around(func(ctx context.Context, _ []goredis.Cmder, next func(context.Context) error) error {
		giveUp()
		<-stall.Done()
		return next(ctx)
	}))
	l := open(t, client, fencelock.TTL(time.Hour))
	_, err := l.Acquire(first, "sent")
	require.ErrorIs(t, err, context.Canceled)

	var others sync.WaitGroup
	for i := range 20 {
		others.Go(func() {
			_, failure := l.Acquire(t.Context(), fmt.Sprint("queued", i), fencelock.Wait(300*time.Millisecond))
			assert.ErrorIs(t, failure, context.DeadlineExceeded)
		})
	}
	others.Wait()
	resume()
	require.NoError(t, l.Close(testlock.Long(t))) // waits for all clean-ups

	require.Empty(t, s.Do("KEYS", "*queued*"), "neither a counter nor a tombstone")
	require.NotEmpty(t, s.Do("KEYS", "*sent*"))
	require.Zero(t, s.Do("EXISTS", "fencelock/sent"))
}
