package pgstore

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
)

// A plain server logs the question as an error.
func TestCheckAsksForPgpoolOnlyIfThereIsAPoolerOrAStandby(t *testing.T) {
	tables := scriptedTables(t)
	for _, c := range []struct {
		seen           Pooling
		standby, asked bool
	}{
		{seen: NoPooler},
		{seen: NoPooler, standby: true, asked: true},
		{seen: SuitablePooler, asked: true},
	} {
		conn := &scriptedConn{rows: map[string][]scriptedRow{tables.SQL(hasStandby): {{c.standby}}}}
		_, err := (&checker{db: NewDB(scriptedPool{conn: conn}, tables)}).pgpool(t.Context(), c.seen)
		require.NoError(t, err)
		require.Equal(t, c.asked, slices.Contains(conn.sent, "SHOW pool_version"), "%+v", c)
	}
}
