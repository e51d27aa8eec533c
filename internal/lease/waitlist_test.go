package lease

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestWaitersKeepTheirOrderWhenOthersLeaveAndComeBack(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	var waiters [4]waiter
	var list waitList
	var want []*waiter
	for range 1000 {
		w := &waiters[random.IntN(len(waiters))]
		i := slices.Index(want, w)
		require.Equal(t, i >= 0, w.listed)
		if w.listed {
			list.remove(w)
			want = slices.Delete(want, i, i+1)
		} else {
			list.add(w)
			want = append(want, w)
		}
		got := list.first
		for _, w := range want {
			require.Same(t, w, got)
			got = got.next
		}
		require.Nil(t, got)
	}
}
