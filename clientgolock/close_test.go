package clientgolock_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/clientgolock"
)

func TestCloseKeepsTheLockUntilTheWorkHasStopped(t *testing.T) {
	for _, release := range []bool{false, true} {
		for _, patience := range []time.Duration{time.Second, time.Minute} {
			simulate(t, fmt.Sprintf("release=%v,patience=%v", release, patience), func(t *testing.T, w *world) {
				a := w.candidate("a")
				a.election.ReleaseOnCancel = release
				a.run()
				a.awaitTerm()
				rival := w.rival()
				time.Sleep(time.Second)

				began := time.Now()
				closing, cancel := context.WithTimeout(t.Context(), patience)
				defer cancel()
				closed := a.locker.Close(closing)
				_, err := a.lock.Token()
				require.ErrorIs(t, err, clientgolock.ErrNotLeader)
				require.NotErrorIs(t, err, context.Canceled)

				time.Sleep(time.Minute)
				require.False(t, a.working.Load())
				require.Len(t, rival, 1, "the lock stays taken")
				next := <-rival
				require.False(t, next.at.Before(a.stoppedAt()), "two leaders for %v", a.stoppedAt().Sub(next.at))
				require.LessOrEqual(t, next.at.Sub(began), margin)
				require.Equal(t, patience > margin, closed == nil, "Close has returned %v", closed)
			})
		}
	}
}

// Without ReleaseOnCancel, nothing tells us that the elector has stopped.
func TestCloseAfterTheElectorHasReturned(t *testing.T) {
	for release, wait := range map[bool]time.Duration{true: 0, false: margin} {
		simulate(t, fmt.Sprintf("release=%v", release), func(t *testing.T, w *world) {
			a := w.candidate("a")
			a.election.ReleaseOnCancel = release
			stop := a.run()
			a.awaitTerm()
			stop()
			began := time.Now()
			require.NoError(t, a.locker.Close(t.Context()))
			require.Equal(t, wait, time.Since(began))
			require.Empty(t, w.server.Held())
		})
	}
}
