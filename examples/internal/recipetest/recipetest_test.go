package recipetest

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
)

func TestEveryOrderIsRun(t *testing.T) {
	require.Equal(t, []string{"AABB", "ABAB", "ABBA", "BAAB", "BABA", "BBAA"}, interleavings(2, 2))
	require.Len(t, interleavings(3, 3), 20)
}

// Such a recipe loses no update. The mutants that do are in the tests of sql and middleware.
func TestARecipeMustNotRefuseTheLatestHolder(t *testing.T) {
	for refused, want := range map[fencelock.Token]string{33: "step 1 of A", 34: "step 1 of B"} {
		var value int64
		err := Recipe{
			Insert: func(_ context.Context, _ string, start int64) error { value = start; return nil },
			Select: func(context.Context, string) (int64, error) { return value, nil },
			Steps: []Step{func(h *Holder) error {
				if h.Token == refused {
					return fencelock.ErrStale
				}
				value += h.amount
				return nil
			}},
		}.Check(t.Context())
		require.ErrorContains(t, err, want)
		require.NotErrorIs(t, err, ErrLostUpdate)
	}
}
