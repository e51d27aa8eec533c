package lease

import (
	"context"
	"errors"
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

// The second attempt is granted, but its lock is lost before the waiter wakes. The third one hangs.
func TestAWaitersOwnLostGrantDoesNotCountAsAHolder(t *testing.T) {
	for first, wantHeld := range map[error]bool{fencelock.ErrHeld: true, Temporary(errBroken): false} {
		bubble(t, func(t *testing.T, s *server, l *Locker) {
			life, endSession := context.WithCancel(t.Context())
			s.life = withoutCallback{endsWhenAsked{life, endSession}}
			s.on("try", inOrder(failsWith(first), takes(0), hang))
			_, err := l.Acquire(t.Context(), "a", fencelock.Wait(ttl))
			require.Error(t, err)
			require.Equal(t, wantHeld, errors.Is(err, fencelock.ErrHeld), "after %q: %v", first, err)
			require.Equal(t, 3, s.count("try"))
		})
	}
}

func TestAWaiterThatLosesAPassedLockRemembersItsHolder(t *testing.T) {
	bubble(t, func(t *testing.T, s *server, l *Locker) {
		holder := acquire(t, l, "a").(*lock)
		waiter := acquireAsync(t.Context(), l, "a", fencelock.Wait(ttl))
		synctest.Wait()
		life, endSession := context.WithCancel(t.Context())
		holder.lease.grant.Life = endsWhenAsked{life, endSession} // it ends after Release has looked
		s.on("try", hang)
		free(t, holder)
		require.ErrorIs(t, (<-waiter).err, fencelock.ErrHeld)
		require.Zero(t, s.count("release"), "the lock was passed on")
	})
}

// The test keeps the mutex, so the waiter wakes only after its grant, its loss and the end of ctx.
func TestAWaiterThatWakesTooLateReportsAKnownHolder(t *testing.T) {
	for _, holder := range []string{
		"took the lock", "is local", "is releasing", "refused another waiter", "is unknown",
	} {
		t.Run(holder, func(t *testing.T) {
			bubble(t, func(t *testing.T, s *server, l *Locker) {
				s.on("try", failsWith(Temporary(errBroken)))
				ctx, cancel := context.WithCancel(t.Context())
				late := acquireAsync(ctx, l, "a")
				synctest.Wait()

				l.mu.Lock()
				e, now := l.onlyEntryLocked(), time.Now()
				grant := func(e *entry) {
					e.cancelAttempt()
					l.startLeaseLocked(e, newRequest(e, &l.defaults), Grant{Since: now, TTL: ttl}, now)
				}
				grant(e)
				if holder == "took the lock" {
					l.loseLocked(e.lease, fencelock.LostError{Reason: fencelock.Taken})
				} else {
					l.loseLocked(e.lease, fencelock.LostError{Reason: fencelock.Deleted})
					newer := l.newEntryLocked(e.entryID)
					newer.cancelAttempt = func() {}
					newer.waiters.add(&waiter{settings: &l.defaults})
					switch holder {
					case "is local":
						grant(newer)
					case "is releasing":
						grant(newer)
						newer.lease.lock.beginReleaseLocked()
					case "refused another waiter":
						newer.refusedLocked(ttl)
					}
				}
				cancel()
				l.mu.Unlock()
				err := (<-late).err
				require.ErrorIs(t, err, context.Canceled)
				require.Equal(t, holder != "is unknown", errors.Is(err, fencelock.ErrHeld))
			})
		})
	}
}
