package adapters

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/mem"
)

func TestALateReplicaNeitherRepeatsARunNorBlocksTheNext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const period = 2 * time.Minute
		server, first := mem.NewServer(), time.Now()
		var ran []time.Time
		wake := func(due time.Time, delay time.Duration) error {
			time.Sleep(time.Until(due.Add(delay)))
			return once(open(t, server), "report", due, time.Hour,
				func(context.Context, fencelock.Token) error {
					ran = append(ran, due)
					return nil
				})
		}
		require.NoError(t, wake(first, 0))
		assert.ErrorIs(t, wake(first, 90*time.Second), errLate)
		require.NoError(t, wake(first.Add(period), 0))
		require.Equal(t, []time.Time{first, first.Add(period)}, ran)
	})
}

// The server never learns of the first replica's MinHold, so the lock is free after its TTL.
func TestAStalledServerRepeatsNoRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server, due, runs := mem.NewServer(), time.Now(), 0
		replica := func(job func()) error {
			locker := open(t, server)
			defer locker.Close(t.Context())
			return once(locker, "report", due, time.Hour, func(context.Context, fencelock.Token) error {
				runs++
				job()
				return nil
			})
		}
		second := make(chan error)
		_ = replica(func() {
			server.Pause()
			time.AfterFunc(10*time.Second, func() { second <- replica(func() {}) })
			time.AfterFunc(35*time.Second, server.Resume)
		})
		assert.ErrorIs(t, <-second, errLate)
		require.Equal(t, 1, runs)
	})
}
