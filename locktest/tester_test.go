package locktest

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestASlowPollDoesNotFailWhatHappenedInTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start, polls := time.Now(), 0
		(&tester{T: t}).waitUntil("half of the limit has passed", shortWait, func() bool {
			polls++
			happened := time.Since(start) > shortWait/2
			time.Sleep(2 * shortWait) // the reply is late
			return happened
		})
		if polls != 2 {
			t.Errorf("%d polls, want 2", polls)
		}
	})
}
