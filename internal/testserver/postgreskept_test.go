package testserver

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestAKeptConnectionServesQueriesUntilItsTestEnds(t *testing.T) {
	const query = "SELECT pg_backend_pid()"
	db := SharedPostgres(t)
	var kept []string
	t.Run("kept", func(t *testing.T) {
		db = db.KeepConnection(t)
		kept = db.Strings(query)
		_, err := db.Try("SELECT 1/0")
		require.Error(t, err)
		require.Equal(t, kept, db.Strings(query))
	})
	require.NotEqual(t, kept, db.Strings(query))
}
