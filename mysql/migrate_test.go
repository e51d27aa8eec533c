package mysql_test

import (
	"database/sql"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	driver "github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/sqlkit"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/mysql"
)

// source runs the statements of a file, as a tool for migrations would.
func source(t testing.TB, s *testserver.MySQL, path string) {
	t.Helper()
	text, err := os.ReadFile(path)
	require.NoError(t, err)
	for statement := range strings.SplitSeq(string(text), ";\n") {
		if strings.TrimSpace(statement) != "" {
			s.Exec(statement)
		}
	}
}

// layout describes the columns of all tables.
func layout(s *testserver.MySQL) []string {
	return s.Strings("SELECT TABLE_NAME, COLUMN_NAME, COLUMN_TYPE, IS_NULLABLE, COLUMN_DEFAULT, COLLATION_NAME, COLUMN_KEY" +
		" FROM information_schema.COLUMNS WHERE TABLE_SCHEMA = DATABASE() ORDER BY TABLE_NAME, ORDINAL_POSITION")
}

// ahead is a token that the clock has not reached, so that a lost counter shows.
var ahead = fencelock.Token(time.Now().Add(time.Hour).UnixMicro())

// format1 returns a database with the tables of format 1, a free lock, a held one and a fence.
func format1(t testing.TB) *testserver.MySQL {
	s := testserver.SharedMySQL(t).NewDatabase(t)
	source(t, s, "testdata/format1.sql")
	s.Exec("INSERT INTO fencelock_locks (lock_key, name, token, first_token, owner, expires_at, released, dead) VALUES"+
		" ("+keyOf("free")+", 'free', ?, 1, NULL, 0, 'a', 'b,c'), ("+keyOf("held")+", 'held', 9, 7, 'd', ?, NULL, '')", ahead, ahead)
	s.Exec("INSERT INTO fencelock_fences VALUES (" + keyOf("n") + ", 'n', 200, 200, 1)")
	return s
}

// keptFormat1 checks that nothing of format1 is lost.
func keptFormat1(t *testing.T, s *testserver.MySQL, want []string) {
	t.Helper()
	require.Equal(t, want, layout(s))
	require.Equal(t, []string{"a|b,c", "|"}, s.Strings("SELECT released, cancelled FROM fencelock_locks ORDER BY name"))
	db := dial(t, s.DSN())
	l := open(t, mysql.NewLease, db)
	require.Greater(t, cycle(t, l, "free"), ahead)
	status, err := l.Status(long(t), "held")
	require.NoError(t, err)
	require.True(t, status.Held)
	require.EqualValues(t, 7, status.Token)
	require.ErrorIs(t, admitOnce(long(t), db, "n", 199), fencelock.ErrStale)
}

// reported migrates, and returns the steps that Migrate reports.
func reported(t *testing.T, s *testserver.MySQL, dsn string) (steps []string) {
	t.Helper()
	require.NoError(t, mysql.Migrate(long(t), dial(t, s.DSN(), params(dsn)), sqlkit.Report(func(step string) { steps = append(steps, step) })))
	return steps
}

func TestMigrate(t *testing.T) {
	t.Parallel()
	released := testserver.SharedMySQL(t).NewDatabase(t)
	source(t, released, "testdata/format2.sql")
	want := layout(released)
	files, err := filepath.Glob("migrations/*.sql")
	require.NoError(t, err)

	t.Run("leaves format 2 alone", func(t *testing.T) { require.Empty(t, reported(t, released, "")) })
	t.Run("creates format 2", func(t *testing.T) {
		s := testserver.SharedMySQL(t).NewDatabase(t)
		require.Equal(t, []string{"create the tables"}, reported(t, s, ""))
		require.Equal(t, want, layout(s))
	})
	// The files are the steps, so this also is a run that was interrupted between two of them.
	for done, left := range []int{3, 2, 2, 0} {
		t.Run(fmt.Sprint("after ", done, " files"), func(t *testing.T) {
			s := format1(t)
			for _, file := range files[:done] {
				source(t, s, file)
			}
			dsn := "autocommit=0&sql_safe_updates=1&columnsWithAlias=true"
			if s.IsMariaDB() {
				dsn += "&sql_mode='EMPTY_STRING_IS_NULL,STRICT_ALL_TABLES'"
			}
			require.Len(t, reported(t, s, dsn), left)
			keptFormat1(t, s, want)
		})
	}
	t.Run("in many processes at once", func(t *testing.T) {
		s := format1(t)
		var all sync.WaitGroup
		for range 8 {
			db := dial(t, s.DSN())
			all.Go(func() { assert.NoError(t, mysql.Migrate(long(t), db)) })
		}
		all.Wait()
		keptFormat1(t, s, want)
	})
	// Another process finishes the migration and takes a lock, just before we send a step.
	for _, step := range []string{"step 1", "step 2", "step 3"} {
		t.Run("overtaken at "+step, func(t *testing.T) {
			s := format1(t)
			l := open(t, mysql.NewLease, dial(t, s.DSN()))
			var lock fencelock.Lock
			db, sp := spyOn(t, s.DSN())
			sp.set(func(_ *spyConn, text string, send func() error) error {
				if strings.Contains(text, step+" of") {
					migrate(t, s)
					lock = acquire(t, l, "free")
				}
				return send()
			})
			require.NoError(t, mysql.Migrate(long(t), db))
			status, statusErr := l.Status(long(t), "free")
			require.NoError(t, statusErr)
			require.Equal(t, lock.Token(), status.Token)
		})
	}
	for _, f := range faults[:3] {
		if testing.Short() && f.name != "lost reply" {
			continue
		}
		for n, reached := int64(1), true; reached && !t.Failed(); n++ {
			reached = false
			t.Run(fmt.Sprint(f.name, " ", n), func(t *testing.T) {
				s := format1(t)
				db, sp := spyOn(t, s.DSN())
				var migrateErr error
				if reached = failAt(t, sp, n, f, func() { migrateErr = mysql.Migrate(long(t), db) }); migrateErr != nil {
					migrate(t, s)
				}
				keptFormat1(t, s, want)
			})
		}
	}
	t.Run("as SQL for other names", func(t *testing.T) {
		s := format1(t)
		s.Exec("RENAME TABLE fencelock_locks TO my_locks")
		steps, stepsErr := mysql.Migrations(mysql.TablePrefix("my_"))
		require.NoError(t, stepsErr)
		require.Len(t, steps, len(files))
		for _, step := range steps {
			s.Exec(step)
		}
		s.Exec("RENAME TABLE my_locks TO fencelock_locks")
		keptFormat1(t, s, want)
	})
	t.Run("refuses a table of somebody else", func(t *testing.T) {
		s := testserver.SharedMySQL(t).NewDatabase(t)
		s.Exec("CREATE TABLE fencelock_locks (id INT)")
		require.ErrorContains(t, mysql.Migrate(long(t), dial(t, s.DSN())), "TablePrefix")
	})
}

func TestMigrateSaysThatTheDatabaseIsMissing(t *testing.T) {
	t.Parallel()
	dsn := testserver.SharedMySQL(t).DSN()
	in := func(name string) *sql.DB { return dial(t, dsn, func(c *driver.Config) { c.DBName = name }) }
	for advice, errs := range map[string][]error{
		"CREATE DATABASE": {
			mysql.Migrate(long(t), in("fencelock_missing")),
			mysql.Migrate(long(t), dial(t, dsn), mysql.TablePrefix("fencelock_missing.x_")),
		},
		"DSN": {mysql.Migrate(long(t), in(""))},
	} {
		for _, err := range errs {
			assert.ErrorContains(t, err, advice)
			assert.NotContains(t, fmt.Sprint(err), "call mysql.Migrate")
		}
	}
}
