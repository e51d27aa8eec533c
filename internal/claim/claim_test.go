package claim_test

import (
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/claim"
)

func TestPairSortsByBytesAndKeepsEachTokenWithItsName(t *testing.T) {
	list, err := claim.Pair("f", []string{"apple", "9", "Zebra", "10"}, []fencelock.Token{1, 2, 3, 4})
	require.NoError(t, err)
	require.Equal(t, claim.List{
		{Name: "10", Token: 4}, {Name: "9", Token: 2}, {Name: "Zebra", Token: 3}, {Name: "apple", Token: 1},
	}, list)
	require.True(t, list.Has("Zebra"))
	require.False(t, list.Has("zebra"))
	require.Equal(t, "10, 9, Zebra, apple", list.String())
}

func TestAnErrorDoesNotListThousandsOfNames(t *testing.T) {
	var list claim.List
	for i := range 2000 {
		list = append(list, claim.Claim{Name: strconv.Itoa(i), Token: 1})
	}
	require.Equal(t, "0, 1, 2, 3, 4, 5, 6, 7, and 1992 more", list.String())
}
