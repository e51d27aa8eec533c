package testlock

import (
	"context"
	"errors"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
)

// fleetEnv is the environment variable that sets another size of a [Fleet], for measurements.
const fleetEnv = "FENCELOCK_TEST_FLEET"

// Member is a Locker of a [Fleet].
type Member interface {
	fencelock.Inspector
	Close(ctx context.Context) error
}

// Fleet tests 200 Lockers that want one name at the same moment, as the pods of a service do when
// they start together. It needs a server of its own, because a failure can stall the server.
type Fleet struct {
	// Open returns a Locker with a client of its own. Both are closed with t.
	Open func(t *testing.T) Member

	// Requests returns how many requests the server has got so far.
	Requests func() int

	// PerGrant limits the requests for each grant. It must allow for a busy machine, on which
	// waiters poll for longer.
	PerGrant int

	// Running returns how many requests are in the server. It may be nil.
	Running func() int
}

// Run runs the tests, one after the other.
func (f Fleet) Run(t *testing.T) {
	t.Run("AllAreServed", f.allAreServed)
	t.Run("AllGiveUp", f.allGiveUp)
}

// open returns Lockers that have connected, so that their next requests arrive together.
func (f Fleet) open(t *testing.T) []Member {
	size := 200
	if text := os.Getenv(fleetEnv); text != "" {
		var err error
		size, err = strconv.Atoi(text)
		require.NoError(t, err, fleetEnv)
	}
	members := make([]Member, size)
	for i := range members {
		members[i] = f.Open(t)
		Cycle(t, members[i], "other")
	}
	return members
}

// together calls f for all members at once. wait returns the errors that are not nil.
func together(members []Member, f func(Member) error) (wait func() []error) {
	var mu sync.Mutex
	var failures []error
	var all sync.WaitGroup
	start := make(chan struct{})
	for _, m := range members {
		all.Go(func() {
			<-start
			if err := f(m); err != nil {
				mu.Lock()
				defer mu.Unlock()
				failures = append(failures, err)
			}
		})
	}
	close(start)
	return func() []error {
		all.Wait()
		return failures
	}
}

func requireNone(t *testing.T, failures []error) {
	t.Helper()
	if len(failures) > 0 {
		t.Fatalf("%d Lockers have failed, the first with: %v", len(failures), failures[0])
	}
}

func (f Fleet) allAreServed(t *testing.T) {
	members := f.open(t)
	var holders, last atomic.Int64
	work := func(_ context.Context, token fencelock.Token) error {
		defer holders.Add(-1)
		if holders.Add(1) > 1 {
			return errors.New("the lock has two holders")
		}
		if last.Swap(int64(token)) >= int64(token) {
			return errors.New("the token has not risen")
		}
		time.Sleep(5 * time.Millisecond)
		return nil
	}
	ctx, cancel := context.WithTimeout(t.Context(), 2*patience)
	defer cancel()
	before, start := f.Requests(), time.Now()
	failures := together(members, func(m Member) error {
		return fencelock.WithLock(ctx, m, t.Name(), work)
	})()
	took, served := time.Since(start), len(members)-len(failures)
	perGrant := (f.Requests() - before) / max(served, 1)
	t.Logf("%d served in %.1f s, with %d requests for each grant", served, took.Seconds(), perGrant)
	requireNone(t, failures)
	require.Positive(t, perGrant, "the requests are not counted")
	require.LessOrEqual(t, perGrant, f.PerGrant, "requests for each grant")
}

func (f Fleet) allGiveUp(t *testing.T) {
	members, holder := f.open(t), f.Open(t)
	lock := Acquire(t, holder, t.Name())
	ctx, giveUp := context.WithTimeout(t.Context(), 2*time.Second) // one deadline for all
	defer giveUp()
	closing := Long(t)
	wait := together(members, func(m Member) error {
		if _, err := m.Acquire(ctx, t.Name()); !errors.Is(err, context.DeadlineExceeded) {
			return errors.Join(errors.New("the wait has not ended with its ctx"), err)
		}
		return m.Close(closing) // waits for the clean-up
	})
	defer wait()
	<-ctx.Done()
	start := time.Now()
	Cycle(t, holder, "other")
	t.Logf("another name took %.2f s", time.Since(start).Seconds())
	requireNone(t, wait())
	if f.Running != nil {
		Eventually(t, func() bool { return f.Running() == 0 }, "the server is idle")
	}
	Eventually(t, func() bool {
		status, err := holder.Status(closing, t.Name())
		return err == nil && status.Waiters <= 0 // negative if the backend cannot tell
	}, "the queue is empty")
	t.Logf("idle after %.1f s", time.Since(start).Seconds())
	Release(t, lock)
	Cycle(t, f.Open(t), t.Name())
}
