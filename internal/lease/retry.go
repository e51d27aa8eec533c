package lease

import (
	"context"
	"time"

	"github.com/fencelock/fencelock/internal/backoff"
)

// undoLocked removes in the background what an attempt may have left on the server.
func (l *Locker) undoLocked(e *entry, r Request) {
	l.goForLocked(e, func() {
		_ = l.retry(r.TTL, func(ctx context.Context) error { return l.driver.Undo(ctx, r) })
	})
}

// retry calls f until it succeeds or returns a final error, or until the TTL has passed (but at least a second), because
// what is left blocks nobody by then. For a SessionSharer it does not, so retry goes on. It returns the last error
// of f.
func (l *Locker) retry(ttl time.Duration, f func(context.Context) error) error {
	pauses := backoff.Backoff{Min: 5 * time.Millisecond, Max: time.Second}
	timeouts := backoff.Backoff{Min: firstTimeout(ttl), Max: max(firstTimeout(ttl), ttl/4)}
	all := context.Background()
	if _, endless := l.driver.(SessionSharer); !endless {
		var cancel context.CancelFunc
		all, cancel = context.WithTimeout(all, max(ttl, time.Second))
		defer cancel()
	} else {
		// Such a driver makes calls wait for their turn. After a burst, each would time out just when
		// its turn comes, and queue again.
		timeouts.Max = max(timeouts.Max, time.Minute)
	}
	for {
		ctx, cancel := context.WithTimeout(all, timeouts.Next())
		err := f(ctx)
		cancel()
		if err == nil || hasMark(err, final) {
			return err
		}
		if pauses.Sleep(all) != nil {
			return err
		}
	}
}

// firstTimeout limits the first call of retry. It is short, because a request that was lost keeps
// the lock taken until it is repeated. A slow server gets more time from the later calls.
func firstTimeout(ttl time.Duration) time.Duration {
	return min(max(ttl/2, 100*time.Millisecond), 2*time.Second)
}

// CallTimeout limits a call whose result somebody waits for, such as a release. That is enough for
// three round trips (ping, prepare, execute) to a server whose replies take a tenth of the TTL, but
// a caller of Release does not wait for minutes.
func CallTimeout(ttl time.Duration) time.Duration {
	return max(firstTimeout(ttl), min(ttl/5*2, 15*time.Second))
}

// minimum estimates how long something takes when the machine is idle. It follows a shorter measurement at once, but rises
// only slowly, because most long ones were taken on a busy machine.
type minimum struct{ value time.Duration }

func (m *minimum) add(d time.Duration) {
	if m.value == 0 || d < m.value {
		m.value = d
	} else {
		m.value += min(d-m.value, m.value) / 64
	}
}
