package redlock

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
)

func listNames(t *testing.T, l *Locker) (names []string, err error) {
	for e, listErr := range l.List(within(t, time.Minute), "") {
		if listErr != nil {
			return names, listErr
		}
		names = append(names, e.Name)
	}
	return names, nil
}

func TestListYieldsWhatAMajorityHolds(t *testing.T) {
	t.Parallel()
	e := start(t, 3)
	holder := dialWithoutTimeouts(t, e.addrs())
	for name, missing := range map[string][]int{"all": nil, "not 0": {0}, "not 1": {1}, "not 2": {2}, "only 0": {1, 2}} {
		acquire(t, holder, name)
		e.eventuallyHeld(t, name)
		for _, i := range missing {
			e[i].Do("DEL", "fencelock/"+name)
		}
	}
	release(t, acquire(t, holder, "released"))
	release(t, acquire(t, holder, "kept", fencelock.MinHold(time.Hour)))
	for _, s := range e {
		s.Do("SET", "fencelock/data", "x")
		s.Do("SET", "fencelock/foreign", "12:345:678", "PX", "3600000")
	}
	names, err := listNames(t, e.asDocumentedUser(t))
	require.NoError(t, err)
	require.ElementsMatch(t, []string{"all", "not 0", "not 1", "not 2", "kept"}, names, "each once")
}

func TestListNeedsOnlyAMajority(t *testing.T) {
	t.Parallel()
	e := start(t, 3)
	l := dial(t, e.addrs(), fencelock.TTL(time.Hour))
	lock := acquire(t, l, "n")
	e.eventuallyHeld(t, "n")
	e[0].Do("ACL", "SETUSER", "default", "-scan")
	names, err := listNames(t, l)
	require.NoError(t, err)
	require.Equal(t, []string{"n"}, names)

	e[1].Do("ACL", "SETUSER", "default", "-scan")
	_, err = listNames(t, l)
	require.ErrorContains(t, err, "1 of 3 nodes answered")

	e[1].Do("ACL", "SETUSER", "default", "+scan")
	e[0].Kill()
	names, err = listNames(t, l)
	require.NoError(t, err)
	require.Equal(t, []string{"n"}, names)
	e[0].Restart() // so that Close need not wait for it
	release(t, lock)
}

func TestListFailsIfNoMajorityConfirmsTheLocksThatItHasFound(t *testing.T) {
	t.Parallel()
	e := start(t, 3)
	l := dialWithoutTimeouts(t, e.addrs(), fencelock.Holder(""))
	acquire(t, l, "n")
	e.eventuallyHeld(t, "n")
	for _, s := range e[1:] {
		s.Do("ACL", "SETUSER", "default", "-@scripting")
		defer s.Do("ACL", "SETUSER", "default", "+@scripting") // for Close
	}
	_, err := listNames(t, l)
	require.ErrorContains(t, err, "of 3 nodes answered")
}
