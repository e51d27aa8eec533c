package pgstore

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestPruneStopsAtAFailedStatement(t *testing.T) {
	tables := scriptedTables(t)
	lastPage := []scriptedRow{{int64(7), (*string)(nil)}}
	conn := &scriptedConn{failAt: 2, rows: map[string][]scriptedRow{
		tables.SQL(pruneLocks): lastPage,
		tables.SQL(pruneRows):  lastPage,
	}}
	deleted, err := NewDB(scriptedPool{conn: conn}, tables).Prune(t.Context())
	require.ErrorIs(t, err, errNoReply)
	require.Equal(t, int64(7), deleted, "the first statement has committed")
	require.Len(t, conn.sent, 2)
}
