package mysql_test

import (
	"database/sql"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/mysql"
)

// The server closes the connection after this error, which says nothing about the data.
func TestTheErrorForATooLargePacketStillMatches(t *testing.T) {
	t.Parallel()
	s, _ := notes(t)
	db := dial(t, s.DSN(), params("maxAllowedPacket=1073741824"))
	var limit int
	require.NoError(t, db.QueryRowContext(long(t), "SELECT @@max_allowed_packet").Scan(&limit))
	var own error
	err := mysql.WithFence(long(t), db, "n", 1, func(tx *sql.Tx) error {
		_, own = tx.Exec("DO '" + strings.Repeat("x", limit) + "'")
		return own
	})
	require.Error(t, own)
	require.ErrorIs(t, err, own)
}
