package semaphore

import (
	"math"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestAnOrderVisitsEachSlotOnce(t *testing.T) {
	var all []int
	for n := 1; n <= 210; n++ {
		all = append(all, n-1)
		for range 10 {
			require.Equal(t, all, slices.Sorted(newOrder(n).span(0, n)))
		}
	}
}

func TestRoundsOfPollingCycleThroughTheOtherSlots(t *testing.T) {
	for n := 1; n <= 20; n++ {
		o := newOrder(n)
		var polled []int
		for round := range n - 1 {
			polled = slices.AppendSeq(polled, o.batch(1, checks, round*checks))
		}
		require.ElementsMatch(t, slices.Repeat(slices.Collect(o.span(1, n)), min(checks, n-1)), polled)
	}
	require.Empty(t, slices.Collect(newOrder(1).batch(1, checks, 0)))
}

func TestAnOrderDoesNotOverflow(t *testing.T) {
	const n = math.MaxInt
	backwards := order{n: n, first: n - 1, step: n - 1}
	require.Equal(t, []int{n - 1, n - 2}, slices.Collect(backwards.span(0, 2)))
	require.Equal(t, []int{1, 0}, slices.Collect(backwards.span(n-2, n)))
}
