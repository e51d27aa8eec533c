package mysql_test

import (
	"database/sql"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/mysql"
)

func TestWithWaitOneStatementLocksAKnownName(t *testing.T) {
	t.Parallel()
	s := database(t)
	db, sp := spyOn(t, s.DSN())
	require.NoError(t, mysql.WithTxLock(long(t), db, "x", nothing))
	s.Exec("UPDATE fencelock_locks SET token = 4000000000000000") // ahead of the clock
	onOurTables := 0
	sp.set(func(_ *spyConn, text string, send func() error) error {
		if strings.Contains(text, "`fencelock_") {
			onOurTables++
		}
		return send()
	})
	require.NoError(t, mysql.WithTxLock(long(t), db, "x", nothing, fencelock.Wait(time.Hour)))
	require.Equal(t, 2, onOurTables, "the second one writes the fence record")
	require.Equal(t, []string{"4000000000000001"}, s.Strings("SELECT token FROM fencelock_locks"))
}

// A statement of a Locker can have the counter without the row.
func TestWithTxLockOutwaitsABusyCounter(t *testing.T) {
	t.Parallel()
	s := database(t)
	db, sp := spyOn(t, s.DSN())
	require.NoError(t, mysql.WithTxLock(long(t), db, "x", nothing))
	other := begin(t, dial(t, s.DSN()))
	_, err := other.ExecContext(long(t), "UPDATE fencelock_locks SET ttl = 1")
	require.NoError(t, err)
	sp.set(func(_ *spyConn, text string, send func() error) error {
		if strings.Contains(text, "queue =") { // only an attempt without the shortcut sends this
			_ = other.Rollback()
		}
		return send()
	})
	require.NoError(t, mysql.WithTxLock(long(t), db, "x", nothing, fencelock.Wait(time.Hour)))
	require.ErrorIs(t, other.Rollback(), sql.ErrTxDone)
}
