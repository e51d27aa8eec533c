//go:build unix

package main

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/test/testserver"
)

// database is what the tests need of a PostgreSQL or MySQL server.
type database interface {
	Exec(sql string, args ...any)
	Strings(sql string, args ...any) []string
}

func TestPruneDeletesUnusedLocksAndKeepsFences(t *testing.T) {
	t.Parallel()
	t.Run("postgres", func(t *testing.T) {
		t.Parallel()
		db := testserver.SharedPostgres(t).NewDatabase(t)
		testPrune(t, db.URL(), db, "key", "'epoch'")
	})
	t.Run("mysql", func(t *testing.T) {
		t.Parallel()
		db := testserver.SharedMySQL(t).NewDatabase(t)
		testPrune(t, mysqlURL(t, "mariadb", db), db, "lock_key", "0")
	})
}

func testPrune(t *testing.T, url string, db database, key, longAgo string) {
	do := func(args ...string) string {
		code, stdout, stderr := fence(t, on(url), args...).wait()
		require.Zero(t, code, stderr)
		return stdout
	}
	require.Regexp(t, "^done: .*create the tables", do("migrate"))
	do("run", "--name", "old", "true")
	db.Exec("UPDATE fencelock_locks SET token = 5, expires_at = " + longAgo) // a token is the time of its grant
	db.Exec("INSERT INTO fencelock_fences (" + key + ", name, claimed, written) SELECT " + key + ", name, 5, 0 FROM fencelock_locks")
	do("run", "--name", "new", "true")

	require.Equal(t, "deleted the rows of 1 unused lock\n", do("prune"))
	require.JSONEq(t, `{"pruned": 0}`, do("prune", "--json"))
	require.Equal(t, []string{"fencelock/new"}, db.Strings("SELECT name FROM fencelock_locks"))
	require.Equal(t, []string{"fencelock/old|5"}, db.Strings("SELECT name, claimed FROM fencelock_fences"))
}

// These keys have format 1.
func TestMigrateSaysWhatItHasCarriedOver(t *testing.T) {
	t.Parallel()
	var nodes []string
	for range 3 {
		node := testserver.StartRedis(t)
		node.Do("HSET", "{n}:fencelock-fence:app/", "claimed", "7")
		node.Do("HSET", "{app/n}:fencelock:", "c", "7")
		node.Do("HSET", "{app/n}:redlock", "counter", "7")
		nodes = append(nodes, node.Addr())
	}
	migrate := func(url string, args ...string) (stdout, stderr string) {
		code, stdout, stderr := fence(t, on(url), append([]string{"migrate"}, args...)...).wait()
		require.Zero(t, code, stderr)
		return stdout, stderr
	}
	stdout, stderr := migrate("redis://" + nodes[0])
	require.Equal(t, "nothing to migrate\n", stdout)
	require.Contains(t, stderr, "prefix", "it warns of the keys that it has left alone")

	stdout, _ = migrate("redis://"+nodes[0], "--prefix", "app/")
	require.Equal(t, "done: carried over 1 fence\ndone: carried over 1 token counter\n", stdout)
	stdout, _ = migrate("redis://"+nodes[0], "--prefix", "app/", "--json")
	require.JSONEq(t, `{"steps": [], "up_to_date": true}`, stdout)
	stdout, _ = migrate("redis+redlock://"+strings.Join(nodes, ","), "--prefix", "app/")
	require.Equal(t, "done: carried over 3 token counters\n", stdout)
}
