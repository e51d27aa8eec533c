package mysql

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/sqllease"
)

// takeSQL and the rule in Go agree about who may have the lock.
func TestTheServerAndTheRulesAgree(t *testing.T) {
	d, s := newDriver(t)
	attempt := func(name string) sqllease.Attempt {
		r := asks(name)
		return sqllease.Attempt{Request: r, QueueID: r.Attempt}
	}
	me, other, table := attempt("me"), attempt("other"), leaseTable{d}
	require.NoError(t, table.Cancel(t.Context(), attempt("another"))) // makes the row
	for _, owner := range []any{nil, other.Attempt} {
		for _, ends := range []time.Duration{time.Minute, -time.Millisecond, -time.Second} {
			for _, queue := range []string{"", me.QueueID + ",", other.QueueID + ",", other.QueueID + "," + me.QueueID + ","} {
				s.Exec("UPDATE fencelock_locks SET owner = ?, ttl = 60000000, queue = ?, expires_at = "+clock+" + ?", owner, queue, ends.Microseconds())
				rows, err := table.Read(t.Context(), []sqllease.Attempt{me})
				require.NoError(t, err)
				refused := rows[0].RefusedFor(me.Attempt)
				_, ok, err := table.Take(t.Context(), me)
				require.NoError(t, err)
				what := fmt.Sprintf("owner %v, ends in %v, queue %q, refused for %v", owner, ends, queue, refused)
				if ok {
					require.Less(t, refused, time.Since(rows[0].Sent), what)
				} else {
					require.Positive(t, refused, what)
				}
			}
		}
	}
}

// If the server's clock is set back by an hour, a lease seems to last for an hour longer.
func TestAClockThatIsSetBackDoesNotProlongALease(t *testing.T) {
	t.Parallel()
	d, s := newDriver(t)
	r := asks("dead")
	r.TTL = time.Second
	_, err := d.Try(t.Context(), r)
	require.NoError(t, err)
	s.Exec("UPDATE fencelock_locks SET expires_at = expires_at + 3600000000")
	start := time.Now()
	for n := 0; ; n++ {
		_, err := d.Try(t.Context(), asks(fmt.Sprint("next", n)))
		if err == nil {
			break
		}
		var held *fencelock.HeldError
		require.ErrorAs(t, err, &held)
		require.LessOrEqual(t, held.For, time.Second)
		require.Less(t, time.Since(start), 10*time.Second)
		time.Sleep(held.For)
	}
	require.Greater(t, time.Since(start), 900*time.Millisecond, "the holder may still be alive")
}
