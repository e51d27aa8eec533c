package testlock

import (
	"context"
	"crypto/rand"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
)

// SlowSpell tests that a Locker keeps its locks while its server is slow, and its other callers
// keep giving up. Many clients close the connection of such a caller, so logins and clean-ups pile
// up. Every backend must pass. The test takes longer than the TTL, but little CPU time.
//
// It is not a case of locktest, because it could fail a user's Locker that passes that suite.
type SlowSpell struct {
	Locker fencelock.Locker
	TTL    time.Duration       // of Locker
	Delay  func(time.Duration) // delays the replies to Locker
}

// Run runs the test with replies that take 1 s, and 20 calls a second.
func (s SlowSpell) Run(t *testing.T) { s.RunAt(t, time.Second, 20) }

// RunAt is Run for another load.
func (s SlowSpell) RunAt(t *testing.T, reply time.Duration, callsPerSecond int) {
	const patience = 2500 * time.Millisecond
	prefix := rand.Text()
	held := Leaders(t, s.Locker, prefix)
	var callers sync.WaitGroup
	defer callers.Wait()
	s.Delay(reply)
	defer s.Delay(0)

	arrivals := time.NewTicker(time.Second / time.Duration(callsPerSecond))
	defer arrivals.Stop()
	for n, end := 0, time.Now().Add(s.TTL*4/3); time.Now().Before(end); n++ {
		<-arrivals.C
		callers.Go(func() {
			ctx, cancel := context.WithTimeout(t.Context(), patience)
			defer cancel()
			_ = fencelock.WithLock(ctx, s.Locker, fmt.Sprint(prefix, "-call-", n),
				func(context.Context, fencelock.Token) error { return nil }) // most of them give up
		})
		RequireHeld(t, held)
	}
}

// Leaders acquires eleven locks, which is more than a small pool can renew at once. Their names
// begin with prefix.
func Leaders(t *testing.T, l fencelock.Locker, prefix string) []fencelock.Lock {
	held, ctx := make([]fencelock.Lock, 11), Long(t)
	var all sync.WaitGroup
	for i := range held {
		all.Go(func() {
			var err error
			held[i], err = l.Acquire(ctx, fmt.Sprint(prefix, "-leader-", i))
			assert.NoError(t, err)
		})
	}
	all.Wait()
	require.NotContains(t, held, nil)
	return held
}

// RequireHeld ends the test if one of the locks has been lost.
func RequireHeld(t *testing.T, locks []fencelock.Lock) {
	t.Helper()
	for _, lock := range locks {
		require.NoError(t, lock.Err())
	}
}
