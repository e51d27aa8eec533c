package pgstore

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
)

func TestStaleOrMissingJudgesByTheFirstRow(t *testing.T) {
	const query = "SELECT token FROM carts"
	tx := &scriptedConn{rows: map[string][]scriptedRow{query: {{new(int64(9))}, {new(int64(1))}}}}
	var stale *fencelock.StaleError
	require.ErrorAs(t, StaleOrMissing(t.Context(), tx, "n", 5, query, nil), &stale)
	require.EqualValues(t, 9, stale.Want)
}
