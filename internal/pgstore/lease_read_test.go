package pgstore

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/sqllease"
)

// readTwoLeases reads two names from a server that returns so many rows, or fails.
func readTwoLeases(t *testing.T, rows, failAt int) ([]sqllease.Row, error) {
	tables := scriptedTables(t)
	conn := &scriptedConn{
		rows:   map[string][]scriptedRow{tables.SQL(readLeases): make([]scriptedRow, rows)},
		failAt: failAt,
	}
	table := &leaseTable{db: NewDB(scriptedPool{conn: conn}, tables)}
	return table.Read(t.Context(), attemptsOf([]lease.Request{{Key: "a"}, {Key: "b"}}))
}

// The error decides whether the statement is repeated, and what advice the user gets.
func TestAFailedReadOfLeasesReturnsItsOwnError(t *testing.T) {
	_, err := readTwoLeases(t, 2, 1)
	require.ErrorIs(t, err, errNoReply)
}

// Rows belong to names by their position, and a name without a row would look free.
func TestAReadOfLeasesNeedsOneRowForEachName(t *testing.T) {
	rows, err := readTwoLeases(t, 2, 0)
	require.NoError(t, err)
	require.Len(t, rows, 2)
	for _, n := range []int{0, 1, 3} {
		_, err = readTwoLeases(t, n, 0)
		require.ErrorContains(t, err, "rows for 2 names", n)
	}
}
