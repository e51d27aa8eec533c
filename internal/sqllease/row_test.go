package sqllease

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
)

// Every combination of what a row can say about an attempt.
func TestStanding(t *testing.T) {
	const me, other = "me", "other"
	for _, tt := range []struct {
		owner                     string
		live, released, cancelled bool
		want                      Standing
		loss                      fencelock.Reason // for a former holder
	}{
		{"", false, false, false, Free, fencelock.Deleted},
		{"", true, false, false, Free, fencelock.Deleted}, // the owner was deleted by hand
		{me, true, false, false, Yours, ""},
		{me, false, false, false, Expired, fencelock.Expired},
		{other, true, false, false, Held, fencelock.Taken},
		{other, false, false, false, Taken, fencelock.Taken},

		{"", false, true, false, Released, ""},
		{"", true, true, false, Released, ""},
		{me, true, true, false, Released, ""}, // an attempt that was released never gets the lock again
		{me, false, true, false, Released, ""},
		{other, true, true, false, Released, ""},
		{other, false, true, false, Released, ""},

		{"", false, false, true, Cancelled, fencelock.Deleted},
		{"", true, false, true, Cancelled, fencelock.Deleted},
		{me, true, false, true, Cancelled, fencelock.Deleted},
		{me, false, false, true, Cancelled, fencelock.Deleted},
		{other, true, false, true, Cancelled, fencelock.Deleted},
		{other, false, false, true, Cancelled, fencelock.Deleted},

		{"", false, true, true, Released, ""}, // an attempt may be cancelled after its release
		{"", true, true, true, Released, ""},
		{me, true, true, true, Released, ""},
		{me, false, true, true, Released, ""},
		{other, true, true, true, Released, ""},
		{other, false, true, true, Released, ""},
	} {
		t.Run(fmt.Sprintf("owner=%s,live=%t,released=%t,cancelled=%t", tt.owner, tt.live, tt.released, tt.cancelled), func(t *testing.T) {
			r := Row{Exists: true, Owner: tt.owner, Left: -time.Second, Released: tt.released, Cancelled: tt.cancelled}
			if tt.live {
				r.Left = time.Second
			}
			got := r.Standing(me)
			require.Equal(t, tt.want, got)
			if tt.want != Yours && tt.want != Released {
				var lost *fencelock.LostError
				require.ErrorAs(t, got.Lost(), &lost)
				require.Equal(t, tt.loss, lost.Reason)
			}
		})
	}
}

// After the end of a lease, the lock is reserved for the first in the queue, but not for long.
func TestRefusedFor(t *testing.T) {
	const me, other = "me", "other"
	for _, tt := range []struct {
		what string
		row  Row
		want time.Duration
	}{
		{"free", Row{}, 0},
		{"held", Row{Owner: other, Left: time.Minute}, time.Minute},
		{"held, and first in the queue", Row{Owner: other, Left: time.Minute, Place: 1, Waiters: 1}, time.Minute},
		{"mine", Row{Owner: me, Left: time.Minute, Waiters: 1}, 0},
		{"just released, nobody waits", Row{Left: -time.Millisecond}, 0},
		{"just released, mine is the first place", Row{Left: -time.Millisecond, Place: 1, Waiters: 2}, 0},
		{"just released, somebody else is first", Row{Left: -10 * time.Millisecond, Place: 2, Waiters: 2}, 90 * time.Millisecond},
		{"just released, not in the queue", Row{Left: -10 * time.Millisecond, Waiters: 1}, 90 * time.Millisecond},
		{"just expired, somebody else is first", Row{Owner: other, Left: -10 * time.Millisecond, Waiters: 1}, 90 * time.Millisecond},
		{"the first did not come", Row{Left: -101 * time.Millisecond, Place: 2, Waiters: 2}, 0},
		{"released in the future, because the clock was set back", Row{Left: time.Hour, Place: 2, Waiters: 2}, 0},
	} {
		require.InDelta(t, tt.want, tt.row.RefusedFor(me), float64(time.Microsecond), tt.what)
	}
}
