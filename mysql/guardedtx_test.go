package mysql_test

import (
	"database/sql"
	"database/sql/driver"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/mysql"
)

func TestABadConnectionInTheFunctionDoesNotRepeatIt(t *testing.T) {
	t.Parallel()
	db := dial(t, database(t).DSN())
	fill(t, db, 3)
	calls := 0
	fn := func(*sql.Tx) error {
		calls++
		return driver.ErrBadConn
	}
	require.ErrorIs(t, mysql.WithTxLock(long(t), db, "t", fn), driver.ErrBadConn)
	require.ErrorIs(t, mysql.WithFence(long(t), db, "f", 1, fn), driver.ErrBadConn)
	require.Equal(t, 2, calls)
}
