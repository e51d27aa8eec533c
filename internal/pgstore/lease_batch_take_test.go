package pgstore

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/option"
)

// The engine pairs grants with names by position.
func TestABatchDoesNotTakeTheGrantOfOneNameForThatOfAnother(t *testing.T) {
	rs := []lease.Request{
		{Key: "a", Attempt: "1", TTL: time.Hour},
		{Key: "b", Attempt: "2", TTL: time.Hour},
	}
	tables := scriptedTables(t)
	conn := &scriptedConn{rows: map[string][]scriptedRow{tables.SQL(takePrefix): {{HexKey("b")}}}}
	gs, err := NewLeases(NewDB(scriptedPool{conn: conn}, tables), nil, option.Set{}).TryPrefix(t.Context(), rs)
	require.ErrorIs(t, err, errNoPrefix)
	require.False(t, lease.IsDefinite(err), "the engine must undo the grant")
	require.Empty(t, gs)
}
