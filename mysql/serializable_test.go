package mysql_test

import (
	"database/sql"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/mysql"
)

// With innodb_snapshot_isolation, the server takes the snapshot before the wait, and then refuses
// the row that the previous holder has committed.
func TestASerializableTransactionGoesOnAfterItHasWaitedForACommit(t *testing.T) {
	t.Parallel()
	serializable, patient := mysql.Isolation(sql.LevelSerializable), mysql.IdleTimeout(time.Hour)
	for name, run := range map[string]func(*testing.T, *sql.DB, fencelock.Token, func(*sql.Tx) error) error{
		"WithFence": func(t *testing.T, db *sql.DB, token fencelock.Token, fn func(*sql.Tx) error) error {
			return mysql.WithFence(long(t), db, "n", token, fn, serializable, patient)
		},
		"WithTxLock": func(t *testing.T, db *sql.DB, _ fencelock.Token, fn func(*sql.Tx) error) error {
			return mysql.WithTxLock(long(t), db, "n", fn, serializable, patient)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, written := notes(t)
			dsn := ""
			if len(s.Strings("SHOW VARIABLES LIKE 'innodb_snapshot_isolation'")) > 0 {
				dsn = "innodb_snapshot_isolation=ON"
			}
			first, second := dial(t, s.DSN(), params(dsn)), dial(t, s.DSN(), params(dsn))
			require.NoError(t, run(t, first, 1, nothing))

			const waiters = `SELECT id FROM information_schema.processlist
				WHERE db = DATABASE() AND id <> CONNECTION_ID() AND info LIKE '%fencelock\_%' AND time >= 1`
			result := make(chan error, 1)
			require.NoError(t, run(t, first, 2, func(tx *sql.Tx) error {
				go func() { result <- run(t, second, 3, note("second")) }()
				eventually(t, func() bool { return len(s.Strings(waiters)) > 0 }, "the second one waits")
				return note("first")(tx)
			}))
			require.NoError(t, <-result)
			require.Equal(t, []string{"first", "second"}, written())
		})
	}
}
