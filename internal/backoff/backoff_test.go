package backoff

import (
	"context"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestPausesDoubleFromMinToMax(t *testing.T) {
	b := Backoff{Min: 3, Max: 20}
	for range 2 {
		for _, want := range []time.Duration{3, 6, 12, 20, 20} {
			require.Equal(t, want, b.Next())
		}
		b.Reset()
	}
	b.Min = 50
	require.Equal(t, b.Max, b.Next())
}

func TestPausesNeverOverflow(t *testing.T) {
	for _, jitter := range []Jitter{None, Half, Full} {
		b := Backoff{Min: 1, Max: math.MaxInt64, Jitter: jitter}
		for range 200 {
			require.Positive(t, b.Next())
		}
	}
}

func TestJitterCoversItsRange(t *testing.T) {
	for jitter, want := range map[Jitter][]time.Duration{None: {4}, Half: {2, 3, 4}, Full: {1, 2, 3, 4}} {
		b := Backoff{Min: 4, Max: 4, Jitter: jitter}
		seen := map[time.Duration]bool{}
		for range 1000 {
			seen[b.Next()] = true
		}
		require.Len(t, seen, len(want))
		for _, d := range want {
			require.Contains(t, seen, d)
		}
	}
}

func TestSleepEndsWithItsTimeItsContextOrAWakeUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		require.NoError(t, Sleep(ctx, time.Second))
		require.Equal(t, time.Second, time.Since(start))

		wake := make(chan struct{}, 1)
		wake <- struct{}{}
		woken, closed := SleepOrWake(ctx, time.Hour, wake)
		require.True(t, woken && !closed)
		close(wake)
		woken, closed = SleepOrWake(ctx, time.Hour, wake)
		require.True(t, closed && !woken)

		require.ErrorIs(t, Sleep(ctx, time.Hour), context.DeadlineExceeded)
		require.Equal(t, time.Minute, time.Since(start))
		require.ErrorIs(t, Sleep(ctx, 0), context.DeadlineExceeded)
	})
}
