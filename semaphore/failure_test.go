package semaphore

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/mem"
)

type attempt = func() (fencelock.Lock, error)

// After ErrHeld, a caller would take an outage for a busy service.
func TestAFailureDuringTheWaitReachesTheCaller(t *testing.T) {
	broken := errors.New("broken")
	for _, failing := range []string{"search", "queue", "poll"} {
		t.Run(failing, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				server, start := mem.NewServer(), time.Now()
				takeAll(t, New(open(t, server), 2))
				fail := func(_ context.Context, name string, once bool, acquire attempt) (fencelock.Lock, error) {
					step := "first look"
					switch {
					case strings.HasSuffix(name, "search"):
						step = "search"
					case !once:
						step = "queue"
					case time.Now().After(start):
						step = "poll"
					}
					if step == failing {
						return nil, broken
					}
					return acquire()
				}
				s := New(spy{open(t, server), fail}, 2)
				_, err := s.Acquire(t.Context(), "a", fencelock.Wait(time.Second))
				require.ErrorIs(t, err, broken)
				require.NotErrorIs(t, err, fencelock.ErrHeld)
			})
		})
	}
}

// Nobody else could release that slot, and its renewals would keep it taken.
func TestASlotThatArrivesAsTheWaitEndsGoesToTheCaller(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := mem.NewServer()
		taken := takeAll(t, New(open(t, server), 1))
		late := func(ctx context.Context, name string, _ bool, acquire attempt) (fencelock.Lock, error) {
			lock, err := acquire()
			if err == nil && name == slot("a", 0) {
				<-ctx.Done()
			}
			return lock, err
		}
		got := acquireAsync(t.Context(), New(spy{open(t, server), late}, 1), fencelock.Wait(time.Second))
		synctest.Wait()
		releaseAll(t, taken)
		r := <-got
		require.NoError(t, r.err)
		require.NoError(t, r.lock.Err())
	})
}

func TestASlotThatArrivesAsAPollFailsGoesToTheCaller(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server, start := mem.NewServer(), time.Now()
		taken := takeAll(t, New(open(t, server), 2))
		late := func(ctx context.Context, name string, once bool, acquire attempt) (fencelock.Lock, error) {
			if once && time.Now().After(start) {
				return nil, errors.New("the poll has failed")
			}
			lock, err := acquire()
			if err == nil && !strings.HasSuffix(name, "search") {
				<-ctx.Done()
			}
			return lock, err
		}
		got := acquireAsync(t.Context(), New(spy{open(t, server), late}, 2))
		synctest.Wait()
		releaseAll(t, taken)
		r := <-got
		require.NoError(t, r.err)
		require.NoError(t, r.lock.Err())
	})
}

// The Wait of a slot can end just before that of the call.
func TestTheRefusalOfAQueuedSlotCarriesTheNameOfTheCaller(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		refuse := func(_ context.Context, name string, _ bool, acquire attempt) (fencelock.Lock, error) {
			if name == slot("a", 0) {
				return nil, &fencelock.HeldError{Name: name}
			}
			return acquire()
		}
		s := New(spy{open(t, mem.NewServer()), refuse}, 1)
		_, err := s.Acquire(t.Context(), "a", fencelock.Wait(time.Second))
		require.Equal(t, &fencelock.HeldError{Name: "a"}, err)
	})
}

func TestARefusalStandsIfTheWaitEndsBeforeTheSearchBegins(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := mem.NewServer()
		takeAll(t, New(open(t, server), 1))
		delayed := false
		slow := func(ctx context.Context, name string, _ bool, acquire attempt) (fencelock.Lock, error) {
			if strings.HasSuffix(name, "search") {
				delayed = true
				<-ctx.Done()
			}
			return acquire()
		}
		s := New(spy{open(t, server), slow}, 1)
		_, err := s.Acquire(t.Context(), "a", fencelock.Wait(time.Second))
		require.Equal(t, &fencelock.HeldError{Name: "a"}, err)
		require.True(t, delayed)
	})
}
