package locktest

import (
	"sync"
	"time"
)

// stallTick is how long the stallDetector sleeps. It ignores delays that are shorter than this.
const stallTick = 10 * time.Millisecond

// stallDetector notices when this process does not get to run. It sleeps again and again, and
// records how much too late it wakes up. A nil *stallDetector reports no stalls.
type stallDetector struct {
	mu     sync.Mutex
	due    time.Time // when the detector should wake up next
	stalls []stall

	stop    chan struct{}
	stopped chan struct{}
}

type stall struct{ from, to time.Time }

func startStallDetector() *stallDetector {
	d := &stallDetector{due: time.Now().Add(stallTick), stop: make(chan struct{}), stopped: make(chan struct{})}
	go func() {
		defer close(d.stopped)
		for {
			select {
			case <-d.stop:
				return
			case <-time.After(stallTick):
			}
			d.mu.Lock()
			d.recordLocked()
			d.due = time.Now().Add(stallTick)
			d.mu.Unlock()
		}
	}()
	return d
}

func (d *stallDetector) close() {
	close(d.stop)
	<-d.stopped
}

// recordLocked records a stall if the detector is overdue. Readers call it, too, because they may
// run before the detector does when a stall ends.
func (d *stallDetector) recordLocked() {
	if now := time.Now(); now.Sub(d.due) > stallTick {
		d.stalls = append(d.stalls, stall{d.due, now})
		d.due = now
	}
}

func (d *stallDetector) all() []stall {
	if d == nil {
		return nil
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.recordLocked()
	return d.stalls // only ever appended to
}

// between returns for how long the process was stalled between two times.
func (d *stallDetector) between(from, to time.Time) (total time.Duration) {
	for _, s := range d.all() {
		total += max(0, min(s.to.Sub(from), to.Sub(from))-max(s.from.Sub(from), 0))
	}
	return total
}

// worst returns the most time for which the process was stalled within any window after start.
func (d *stallDetector) worst(start time.Time, window time.Duration) (worst time.Duration) {
	for _, s := range d.all() {
		if s.to.After(start) {
			worst = max(worst, d.between(s.to.Add(-min(window, s.to.Sub(start))), s.to))
		}
	}
	return worst
}
