package redis_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

// The floor does not know a token that MinToken has lifted. If the lock outlasts its state, only
// the lock itself does.
func TestAHandOverExceedsTheTokenOfALockThatHasOutlastedItsState(t *testing.T) {
	t.Parallel()
	for kind, opts := range map[string][]fencelock.Option{"alone": nil, "shared": {fencelock.Shared()}} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			s := testserver.StartRedis(t)
			l, other := open(t, dial(t, s.Addr()), fencelock.TTL(day)), open(t, dial(t, s.Addr()))
			ahead := fencelock.Token(serverMicros(t, s) + time.Hour.Microseconds())
			lock := acquire(t, l, "n", append(opts, fencelock.MinToken(ahead))...)
			stepClock(t, s, 2*time.Hour)
			require.Equal(t, int64(0), s.Do("EXISTS", stateOf("fencelock/n")))
			stepBack(t, s, 2*time.Hour)

			got := wants(t, s, other, "n")
			release(t, lock)
			require.Greater(t, receive(t, got).Token(), lock.Token())
		})
	}
}
