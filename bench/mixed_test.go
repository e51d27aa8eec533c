package main

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

// forgetful is a store that loses its first update.
type forgetful struct {
	store
	lost atomic.Bool
}

func (s *forgetful) UpdateFenced(ctx context.Context, it item, token fencelock.Token) error {
	if !s.lost.Swap(true) {
		return nil
	}
	return s.store.UpdateFenced(ctx, it, token)
}

const losesOne = ", which loses an update"

// registerForgetful adds a twin of a contender on each store. The workers need them, too.
func registerForgetful() {
	for _, who := range []string{ourRedisClient, ourOwnPool, ourMySQLOwnPool, ourEtcdClient} {
		c := named(who)
		open := func(addrs []string) (locker, store, error) {
			l, s, err := c.openParts(addrs)
			return l, &forgetful{store: s}, err
		}
		register(contender{who: who + losesOne, kind: c.kind, together: open, onlyIfNamed: true})
	}
}

func named(who string) contender {
	return contenders[slices.IndexFunc(contenders, func(c contender) bool { return c.who == who })]
}

func TestMixedFailsOnlyIfAnUpdateIsLost(t *testing.T) {
	m, w := newMachine(), mixed()
	t.Cleanup(func() { _ = m.Stop() })
	m.rows, w.processes, w.goroutines = mixedNames, 2, 4
	for _, c := range contenders {
		var want error
		if strings.HasSuffix(c.who, losesOne) {
			want = errWrongSum
		} else if !slices.Contains(w.who, c.who) {
			continue
		}
		t.Run(c.who, func(t *testing.T) {
			if testing.Short() && c.kind != "redis" {
				t.Skip("starts a server")
			}
			s := m.server(c.kind)
			if s.missing != nil {
				testserver.Missing(t, "%v", s.missing)
			}
			r, err := w.once(t.Context(), m, s, c, 100*time.Millisecond, "")
			if !errors.Is(err, want) || r.Locks > 0 && r.Requests < 1 {
				t.Errorf("got %v and %v requests a job, want %v", err, r.Requests, want)
			}
		})
	}
}

func TestMixedGivesTheFirstNameOneJobIn13(t *testing.T) {
	jobs := make(map[item]int)
	count := wholeJob{do: func(_ context.Context, it item) error { jobs[it]++; return nil }}
	c := contender{together: func([]string) (locker, store, error) { return noLock{}, count, nil }}
	l := must(c.openMixedJob(nil, "n"))
	for range 130_000 {
		must(l.Lock(t.Context(), ""))
	}
	if got := jobs[item{"n/0", 0}]; got < 9_000 || got > 11_000 {
		t.Errorf("it has got %d of 130,000 jobs", got)
	}
}
