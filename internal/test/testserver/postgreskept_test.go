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

func TestEmptyPostgresKeepsItsConnectionButNotItsSettings(t *testing.T) {
	for range 2 {
		t.Run("one test", func(t *testing.T) {
			db := EmptyPostgres(t)
			require.NotEqual(t, []string{"77kB"}, db.Strings("SHOW work_mem"))
			db.Exec("SET work_mem = 77")
			require.Equal(t, []string{"77kB"}, db.Strings("SHOW work_mem"))
		})
	}
}
