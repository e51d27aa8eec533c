package mysql_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	driver "github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/mysql"
)

// asPruner logs in as a new user that has only the grants which Prune asks for.
func asPruner(t *testing.T, s *testserver.MySQL) func(*driver.Config) {
	user := s.Strings("SELECT DATABASE()")[0] // unique on the shared server
	s.Exec("CREATE USER " + user + " IDENTIFIED BY 'secret'")
	t.Cleanup(func() { s.Exec("DROP USER " + user) })
	s.Exec("GRANT SELECT, DELETE ON fencelock_locks TO " + user)
	s.Exec("GRANT SELECT, DELETE ON fencelock_rows TO " + user)
	s.Exec("GRANT SELECT, DELETE ON fencelock_fences TO " + user)
	return func(c *driver.Config) { c.User, c.Passwd = user, "secret" }
}

// If most rows are old, the server prefers a scan, which locks every row on its way. Behind the row
// of an open transaction, that would stop the renewals of unrelated leases.
func TestPruneDoesNotWaitForAnOpenTransaction(t *testing.T) {
	t.Parallel()
	for what, set := range map[string]func(*driver.Config){
		"default":          params(""),
		"safe updates":     params("sql_safe_updates=1"),
		"without database": func(c *driver.Config) { c.DBName = "" },
	} {
		t.Run(what, func(t *testing.T) {
			s := database(t)
			db := dial(t, s.DSN())
			const old = 60
			for _, table := range []string{"fencelock_locks", "fencelock_rows"} {
				for i := range old {
					s.Exec(fmt.Sprintf("INSERT INTO %s (lock_key, name) VALUES (%s, 'old')", table, keyOf(fmt.Sprint("old", i))))
				}
				s.Exec("ANALYZE TABLE " + table)
			}
			l := open(t, mysql.NewLease, db, fencelock.TTL(time.Hour))
			for i := range 5 {
				acquire(t, l, fmt.Sprint("lease", i))
			}
			require.NoError(t, mysql.WithTxLock(long(t), db, "busy", nothing))
			holder := beginToLock(t, db)
			txLock(t, holder, "busy")

			ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
			defer cancel()
			prefix := mysql.TablePrefix(s.Strings("SELECT DATABASE()")[0] + ".fencelock_")
			n, err := mysql.Prune(ctx, dial(t, s.DSN(), asPruner(t, s), set), prefix)
			require.NoError(t, err)
			require.EqualValues(t, old, n)
			require.Equal(t, []string{"6"}, s.Strings("SELECT COUNT(*) FROM fencelock_locks"))
			require.Equal(t, []string{"1"}, s.Strings("SELECT COUNT(*) FROM fencelock_rows"))
			require.NoError(t, holder.Commit())
		})
	}
}

// A service has moved its locks to another backend, so its counters are old while its fences are in
// use. Until the first job of a name commits, its record looks as if it had admitted no token.
func TestPruneDoesNotWaitForARunningFence(t *testing.T) {
	t.Parallel()
	for name, earlierJobs := range map[string]int{"first job": 0, "later job": 1} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := database(t)
			db := dial(t, s.DSN())
			for _, known := range []string{"moved", "unused"} {
				require.NoError(t, mysql.WithTxLock(long(t), db, known, nothing))
			}
			s.Exec("UPDATE fencelock_locks SET token = 1, expires_at = 1")
			for range earlierJobs {
				require.NoError(t, mysql.WithFence(long(t), db, "moved", 1, nothing))
			}
			holder := beginToLock(t, db)
			require.NoError(t, admitIn(long(t), holder, "moved", 2))

			ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
			defer cancel()
			n, err := mysql.Prune(ctx, dial(t, s.DSN(), asPruner(t, s)))
			require.NoError(t, err)
			require.EqualValues(t, 1+earlierJobs, n, "the counter of a skipped record stays")
			require.NoError(t, holder.Commit())
			require.Equal(t, []string{"2"}, s.Strings("SELECT claimed FROM fencelock_fences"))
		})
	}
}

func TestALaterPruneFindsARecordThatWasLocked(t *testing.T) {
	t.Parallel()
	s := database(t)
	db := dial(t, s.DSN())
	require.NoError(t, mysql.WithTxLock(long(t), db, "x", nothing))
	s.Exec("UPDATE fencelock_locks SET token = 1, expires_at = 1")
	reader := beginToLock(t, db)
	_, err := reader.ExecContext(long(t), "SELECT 1 FROM fencelock_fences LOCK IN SHARE MODE")
	require.NoError(t, err)
	_, err = mysql.Prune(long(t), db)
	require.NoError(t, err)
	require.NoError(t, reader.Commit())
	_, err = mysql.Prune(long(t), db)
	require.NoError(t, err)
	require.Empty(t, s.Strings("SELECT name FROM fencelock_fences"))
}
