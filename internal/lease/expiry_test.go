package lease

import (
	"context"
	"errors"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
)

func TestAnExpiryNamesTheLastFailedRenewalButDoesNotWrapIt(t *testing.T) {
	bubble(t, func(t *testing.T, s *server, l *Locker) {
		k := acquire(t, l, "a")
		s.on("renew", func(context.Context, Request) error {
			if s.count("renew") == 1 {
				return errBroken
			}
			return &net.OpError{Op: "dial", Err: context.DeadlineExceeded}
		})
		<-k.Lost()
		var lost *fencelock.LostError
		require.ErrorAs(t, k.Err(), &lost)
		require.Equal(t, fencelock.Expired, lost.Reason)
		require.ErrorContains(t, lost, "expired: the last renewal got no connection or no reply in time: dial: context deadline exceeded")
		require.NotErrorIs(t, lost, context.DeadlineExceeded)
		require.NotErrorAs(t, lost, new(net.Error))
		require.NoError(t, errors.Unwrap(lost.Cause))
	})
}

func TestAnExpiryDoesNotNameAFailureThatARenewalHasFollowed(t *testing.T) {
	bubble(t, func(t *testing.T, s *server, l *Locker) {
		k := acquire(t, l, "a")
		s.on("renew", func(context.Context, Request) error {
			switch s.count("renew") {
			case 1:
				return errBroken
			case 3:
				time.Sleep(ttl) // as if the process was paused
			}
			return nil
		})
		<-k.Lost()
		require.Equal(t, &fencelock.LostError{Name: "a", Token: k.Token(), Reason: fencelock.Expired}, k.Err())
	})
}

func TestARenewalComesBeforeTheClientClosesItsIdleConnection(t *testing.T) {
	for limit, renewals := range map[time.Duration]int{
		0: 1, time.Hour: 1, 48 * time.Second: 1, 12 * time.Second: 4, time.Millisecond: 4,
	} {
		bubble(t, func(t *testing.T, s *server, l *Locker) {
			l.IdleLimit = limit
			k := acquire(t, l, "a", fencelock.TTL(2*time.Minute))
			time.Sleep(41 * time.Second)
			require.Equal(t, renewals, s.count("renew"), limit)
			free(t, k)
		})
	}
}

func TestAnIdleLimitDoesNotFloodTheServerWithRenewals(t *testing.T) {
	l := &Locker{IdleLimit: 12 * time.Second}
	for leases, want := range map[int]time.Duration{
		10_000: 10 * time.Second, 100_000: 100 * time.Second, 2_000_000: 20 * time.Minute,
	} {
		l.renewals.heap = make([]*lease, leases)
		require.Equal(t, want, l.renewAfterLocked(time.Hour), leases)
	}
}
