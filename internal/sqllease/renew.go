package sqllease

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/fencelock/fencelock/internal/lease"
)

// shortestWait is how long a renewal waits for a locked row at least, if there are several. If we give up a statement, MySQL
// goes on running it, and keeps its connection. So we must not send too many of them.
const shortestWait = 500 * time.Millisecond

// renewBlockedRows renews the leases whose rows others have locked. If many short transactions lock a row one after the other, only a
// statement that waits gets its turn. A long transaction may have locked another of the rows, so each gets only its share of the
// time. If the time is too short for all, the random order gives each of them a chance at the next renewal.
func (d *Driver) renewBlockedRows(ctx context.Context, as []Attempt, gs []lease.Grant, errs []error, locked []int) {
	rand.Shuffle(len(locked), func(i, j int) { locked[i], locked[j] = locked[j], locked[i] })
	end, _ := ctx.Deadline() // the engine always sets one
	for n, i := range locked {
		if ctx.Err() != nil {
			errs[i] = errRowLocked
			continue
		}
		share := time.Until(end) / time.Duration(len(locked)-n)
		wait, cancel := context.WithTimeout(ctx, max(share, shortestWait))
		sent, err := d.table.RenewOne(wait, as[i])
		switch {
		case err == nil:
			gs[i].Since, gs[i].TTL = sent, as[i].TTL
		case wait.Err() != nil:
			err = fmt.Errorf("%w: %w", errRowLocked, err)
		}
		errs[i] = err
		cancel()
	}
}
