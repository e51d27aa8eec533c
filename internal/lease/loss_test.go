package lease

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
)

// The renewals reach the server, which would keep the lock for another TTL.
func TestALeaseThatExpiresForLackOfRepliesIsUndone(t *testing.T) {
	bubble(t, func(t *testing.T, s *server, l *Locker) {
		k := acquire(t, l, "a")
		s.delay(0, time.Hour)
		<-k.Lost()
		synctest.Wait()
		require.Empty(t, s.holder("a"))
	})
}

// A call notices the end of the session while the session's callback waits for the mutex.
func TestALossThatIsNoticedTwiceCountsOnce(t *testing.T) {
	bubble(t, func(t *testing.T, s *server, l *Locker) {
		life, endSession := context.WithCancel(t.Context())
		s.life = life
		k := acquire(t, l, "a").(*lock)
		l.mu.Lock()
		endSession()
		k.checkLossLocked(time.Now())
		l.mu.Unlock()
		synctest.Wait()
		require.Equal(t, 1, s.count("undo"))
	})
}

// withoutCallback is a session whose end only Err reports, as if its callback were late.
type withoutCallback struct{ endsWhenAsked }

func (withoutCallback) Done() <-chan struct{} { return nil }

func TestAWaiterWhoseSessionEndsBeforeItWakesWaitsAgain(t *testing.T) {
	bubble(t, func(t *testing.T, s *server, l *Locker) {
		life, endSession := context.WithCancel(t.Context())
		s.on("try", func(context.Context, Request) error {
			switch s.count("try") {
			case 1:
				return fencelock.ErrHeld
			case 2:
				s.life = withoutCallback{endsWhenAsked{life, endSession}}
			default:
				s.life = nil
			}
			return nil
		})
		require.NoError(t, acquire(t, l, "a").Err())
		require.Error(t, life.Err(), "no grant had the session")
	})
}
