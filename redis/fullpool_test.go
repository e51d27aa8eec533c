package redis_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/redis"
)

// stalled returns a Locker whose client sends no script until resume is called. For each of its two
// connections, an attempt for a name that begins with "sent" waits in that client, and its caller
// has given up.
func stalled(t *testing.T, s *testserver.Redis, opts ...fencelock.Option) (l *redis.Locker, resume func()) {
	client := dial(t, s.Addr(), poolOf(2))
	first, giveUp := context.WithCancel(testlock.Long(t))
	stall, resume := context.WithCancel(t.Context())
	var waiting atomic.Int32
	client.AddHook(around(func(ctx context.Context, _ []goredis.Cmder, next func(context.Context) error) error {
		if waiting.Add(1) == 2 {
			giveUp()
		}
		<-stall.Done()
		return next(ctx)
	}))
	l = open(t, client, fencelock.TTL(time.Hour))
	var callers sync.WaitGroup
	for _, name := range []string{"sent1", "sent2"} {
		callers.Go(func() {
			_, err := l.Acquire(first, name, opts...)
			assert.ErrorIs(t, err, context.Canceled)
		})
	}
	callers.Wait()
	return l, resume
}

func TestAnUndoOutlastsAStallThatIsLongerThanTheTTL(t *testing.T) {
	t.Parallel()
	ttl := fencelock.TTL(time.Second)
	for name, opts := range map[string][]fencelock.Option{"alone": {ttl}, "shared": {ttl, fencelock.Shared()}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := testserver.StartRedis(t)
			l, resume := stalled(t, s, opts...)
			time.AfterFunc(1500*time.Millisecond, resume)
			require.NoError(t, l.Close(testlock.Long(t)))
			require.Len(t, s.Do("KEYS", "*:"+strings.Repeat("[0-9a-f]", 32)+":*"), 2, "the tombstones")
		})
	}
}

func TestOnlyTheAttemptsThatLeftOurQueueAreUndoneAfterAStall(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	l, resume := stalled(t, s)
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
	require.Zero(t, s.Do("EXISTS", "fencelock/sent1", "fencelock/sent2"))
}
