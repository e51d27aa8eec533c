package fencelock

import (
	"time"

	"github.com/fencelock/fencelock/internal/option"
)

const (
	// answerTime is how long a name may take even if earlier names have used up the time of Wait.
	// Otherwise a free name would fail as if the server were silent.
	answerTime = 100 * time.Millisecond

	// maxOvertime ends these extensions, which would add up with many names on a distant server.
	maxOvertime = time.Second
)

// limitTotalWait returns an option for the calls of Acquire of one WithLocks. The first call waits
// for the time set by Wait, and the others for what is left of it. When nothing is left, they take a
// free name, but wait for no holder.
func limitTotalWait() Option {
	var deadline time.Time
	return func(s *option.Set) {
		if !s.Given(option.Wait) || s.Wait == 0 {
			return
		}
		if deadline.IsZero() {
			deadline = time.Now().Add(s.Wait)
			return
		}
		left := time.Until(deadline)
		if left <= 0 {
			s.Once = true // Wait(0) would make an attempt that nothing limits
		}
		extension := min(s.Wait, answerTime, time.Until(deadline.Add(maxOvertime)))
		s.Wait = max(left, extension, time.Microsecond) // less looks like a missing unit, and is refused
	}
}
