package pgstore

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/option"
)

// Without a schema, each statement would follow the search_path of its own connection, so one name
// could be locked in two tables.
func TestAFailedSearchForTheSchemaIsRepeatedByTheNextCall(t *testing.T) {
	tables, err := TablesOf(option.Set{})
	require.NoError(t, err)
	conn := &scriptedConn{rows: map[string][]scriptedRow{schemaOf: {{"app"}}}, failAt: 1}
	table := &leaseTable{db: NewDB(scriptedPool{conn: conn}, tables)}
	var schemas []string
	call := table.withTables(t.Context(), "", func(_ Conn, found *Tables) error {
		schemas = append(schemas, found.schema)
		return nil
	})
	require.ErrorIs(t, call(conn), errNoReply)
	require.NoError(t, call(conn))
	require.Equal(t, []string{"app"}, schemas)
}
