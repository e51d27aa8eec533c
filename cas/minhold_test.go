package cas_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/cas"
	"github.com/fencelock/fencelock/internal/testcas"
	"github.com/fencelock/fencelock/internal/testlock"
)

// The store is as bad as it may be: it rounds its times, and the server that reads is a second
// behind the one that writes. The first run is also late, because its name is new.
func TestJobWithMinHoldRunsEveryPeriod(t *testing.T) {
	behind := func(s *cas.Snapshot) { s.Now = s.Now.Add(-time.Second) }
	for kind, opts := range map[string][]fencelock.Option{"default": nil, "LocalExpiry": {cas.LocalExpiry()}} {
		t.Run(kind, func(t *testing.T) {
			for phase := time.Millisecond; phase < time.Second; phase += 111 * time.Millisecond {
				synctest.Test(t, func(t *testing.T) {
					store := &link{Store: &client{Store: newServer(), onGet: behind}}
					store.Delay(100 * time.Millisecond)
					time.Sleep(phase)
					testcas.RunEveryPeriod(t, name, time.Minute+phase, func() *cas.Locker { return open(t, store, opts...) })
				})
			}
		})
	}
}

func TestLocalExpiryHonoursMinHold(t *testing.T) {
	withKnownName(t, func(t *testing.T, s *server, _ *client, l *cas.Locker) {
		time.Sleep(999 * time.Millisecond) // Written loses almost a second
		testlock.Cycle(t, l, name, fencelock.MinHold(time.Minute))
		time.Sleep(time.Minute - time.Millisecond)
		ahead := &client{Store: s, onGet: func(s *cas.Snapshot) { s.Now = s.Now.Add(time.Second) }}
		requireHeld(t, open(t, ahead, cas.LocalExpiry()))
	})
}

func TestWithoutWrittenOnlyALockerThatHasSeenMinHoldEndsIt(t *testing.T) {
	withKnownName(t, func(t *testing.T, s *server, _ *client, l *cas.Locker) {
		testlock.Cycle(t, l, name, fencelock.MinHold(time.Minute))
		time.Sleep(time.Hour)
		next := open(t, &client{Store: s, onGet: func(s *cas.Snapshot) { s.Written = time.Time{} }})
		requireHeld(t, next)
		time.Sleep(time.Minute)
		testlock.Try(t, next, name)
	})
}
