package testpg

import (
	"bytes"
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/locktest"
)

// cancelled is a fault of a group: half of all callers give up while the server has the request.
const cancelled fault = "cancelled"

// RunGroups tests a Locker whose callers share statements. Its pool must be small.
func RunGroups(t *testing.T, open Open) {
	t.Run("Faults", func(t *testing.T) {
		for _, f := range []fault{lostRequest, lostReply, refused, delayed, cancelled} {
			t.Run(string(f), func(t *testing.T) {
				t.Parallel()
				db := newDatabase(t)
				for n, reached := 1, true; reached && (n <= 2 || !testing.Short()); n++ {
					reached = failGroupRequest(t, db, open, n, f)
					require.True(t, reached || n > 2, "grants and releases form groups")
				}
			})
			t.Run(string(f)+" with MinHold", func(t *testing.T) {
				t.Parallel()
				failGroupWithMinHold(t, open, f)
			})
		}
	})
	t.Run("ARenewalOvertakesAThousandCallers", func(t *testing.T) { renewBesideABurst(t, open) })
}

// ofGroup reports whether a request has the keys of several names.
func ofGroup(request []byte) bool {
	const key = len("{") + 64
	for rest := request; len(rest) > key; rest = rest[1:] {
		if rest[0] == '{' && rest[key] == ',' && len(bytes.Trim(rest[1:key], "0123456789abcdef")) == 0 {
			return true
		}
	}
	return false
}

// failGroupRequest gives the fault to the n-th shared statement of a burst, and reports whether
// there was one. The leases last an hour, so nothing that is left behind can expire unseen.
func failGroupRequest(t *testing.T, db *testserver.Postgres, open Open, n int, f fault) bool {
	r := newRelay(t, db.Addr())
	defer r.close()
	l := open(t, db.Via(r.addr()), fencelock.TTL(time.Hour))
	r.proxy.Delay(testserver.ToClient, 5*time.Millisecond, 0)
	impatient, giveUp := context.WithCancel(testlock.Long(t))
	defer giveUp()
	groups := failGroup(r, n, f, giveUp)

	locks := make([]fencelock.Lock, 40)
	atOnce(len(locks), func(i int) {
		ctx := []context.Context{testlock.Long(t), impatient}[i%2]
		var err error
		if locks[i], err = l.TryAcquire(ctx, fmt.Sprint(n, "/", i)); ctx.Err() == nil {
			assert.NoError(t, err, "request %d", n)
		}
	})
	owned := db.Strings("SELECT name || ' ' || lease_token FROM fencelock_locks WHERE owner IS NOT NULL")
	atOnce(len(locks), func(i int) {
		if locks[i] == nil {
			return
		}
		assert.Contains(t, owned, fmt.Sprintf("fencelock/%d/%d %d", n, i, locks[i].Token()))
		ctx := []context.Context{testlock.Long(t), impatient}[i%2]
		if err := locks[i].Release(ctx); ctx.Err() == nil {
			assert.NoError(t, err, "request %d", n)
		}
	})
	require.NoError(t, l.(locktest.Locker).Close(testlock.Long(t)))
	require.Empty(t, leased(db), "request %d", n)
	return groups.Load() >= int64(n)
}

// failGroup gives the fault to the n-th shared statement from now on, and counts those statements.
func failGroup(r *relay, n int, f fault, giveUp func()) *atomic.Int64 {
	var groups atomic.Int64
	r.reset(func(_ int, request []byte) fault {
		if !ofGroup(request) || groups.Add(1) != int64(n) {
			return passed
		}
		if f == cancelled {
			giveUp()
		}
		if f == cancelled || f == delayed {
			time.Sleep(100 * time.Millisecond)
		}
		return f
	})
	return &groups
}

// failGroupWithMinHold gives the fault to the first shared statement of a burst of releases. The
// hold outlasts the TTL, so each row shows whether the server has learnt of it.
func failGroupWithMinHold(t *testing.T, open Open, f fault) {
	db := newDatabase(t)
	r := newRelay(t, db.Addr())
	l := open(t, db.Via(r.addr()), fencelock.TTL(time.Hour))
	locks := make([]fencelock.Lock, 40)
	for i := range locks {
		locks[i] = testlock.Acquire(t, l, fmt.Sprint(i), fencelock.MinHold(3*time.Hour))
	}
	r.proxy.Delay(testserver.ToClient, 5*time.Millisecond, 0)
	impatient, giveUp := context.WithCancel(testlock.Long(t))
	defer giveUp()
	groups := failGroup(r, 1, f, giveUp)
	atOnce(len(locks), func(i int) {
		ctx := []context.Context{testlock.Long(t), impatient}[i%2]
		if err := locks[i].Release(ctx); ctx.Err() == nil {
			assert.NoError(t, err)
		}
	})
	require.NoError(t, l.(locktest.Locker).Close(testlock.Long(t)))
	require.Positive(t, groups.Load(), "releases with MinHold form groups")
	require.Len(t, db.Strings(`SELECT name FROM fencelock_locks
		WHERE owner IS NOT NULL AND expires_at > now() + '2 h'`), len(locks))
}

func atOnce(n int, call func(i int)) {
	var calls sync.WaitGroup
	for i := range n {
		calls.Go(func() { call(i) })
	}
	calls.Wait()
}

// Without groups, each caller has a request of its own, and the renewal waits behind them all.
func renewBesideABurst(t *testing.T, open Open) {
	const callers = 1000
	db := newDatabase(t)
	r := newRelay(t, db.Addr())
	renewed := make(chan struct{}, 1)
	l := open(t, db.Via(r.addr()), fencelock.TTL(time.Hour), fencelock.Observe(func(_ context.Context, e fencelock.Event) {
		if e.Kind == fencelock.EventRenew && e.Err == nil && e.Name == "held" {
			renewed <- struct{}{}
		}
	}))
	held := testlock.Acquire(t, l, "held")
	r.proxy.Delay(testserver.ToClient, 20*time.Millisecond, 0)
	r.reset(nil)
	var started sync.WaitGroup
	started.Add(callers)
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		atOnce(callers, func(i int) {
			started.Done()
			_, err := l.TryAcquire(testlock.Bulk(t), fmt.Sprint(i))
			assert.NoError(t, err)
		})
	}()
	defer func() { r.proxy.Heal(); <-ended }()
	started.Wait()
	lease.RenewNow(held)
	select {
	case <-renewed:
	case <-testlock.Bulk(t).Done():
		t.Fatal("the lease was not renewed")
	}
	require.Less(t, len(r.reset(nil)), callers/4, "requests before the renewal")
}
