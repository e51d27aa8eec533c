// These tests use the embedded Lua and SQL. ../crlf_test.go runs them in a copy of the tree.
package embedded

import (
	"database/sql"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/mysql"
	"github.com/fencelock/fencelock/pg"
	"github.com/fencelock/fencelock/redis"
	"github.com/fencelock/fencelock/redlock"
)

const (
	createAccount = "CREATE TABLE account AS SELECT 1000 AS balance"
	withdrawSQL   = "UPDATE account SET balance = balance - 30"
	withdrawLua   = "return redis.call('DECRBY', KEYS[1], ARGV[1])"
)

// useLocks returns two tokens of the name "n". The trial of Check also lets a caller wait.
func useLocks(t *testing.T, l fencelock.Locker) (stale, token fencelock.Token) {
	testlock.Check(t, l).Require(t, "trial", fencelock.LevelOK)
	testlock.Cycle(t, l, "kept", fencelock.MinHold(time.Hour))
	return testlock.Cycle(t, l, "n"), testlock.Cycle(t, l, "n")
}

func startRedis(t *testing.T) *goredis.Client {
	client := goredis.NewClient(&goredis.Options{Addr: testserver.StartRedis(t).Addr()})
	t.Cleanup(func() { _ = client.Close() })
	return client
}

func withdrawOnRedis(t *testing.T, l fencelock.Locker, opts ...fencelock.Option) *redis.Fence {
	ctx, keys := t.Context(), []string{"balance"}
	stale, token := useLocks(t, l)
	fence, err := redis.NewFence(startRedis(t), opts...)
	require.NoError(t, err)
	require.NoError(t, fence.Set(ctx, "n", token, "balance", 1000))
	_, err = fence.Do(ctx, "n", token, withdrawLua, keys, 30)
	require.NoError(t, err)
	_, err = fence.Do(ctx, "n", stale, withdrawLua, keys, 30)
	require.ErrorIs(t, err, fencelock.ErrStale)
	require.Equal(t, "970", fence.Get(ctx, "n", token, "balance").Val())

	names := []string{"n", "balance"} // a key that equals a name adds notlock.lua
	left, err := fence.DoAll(ctx, names, []fencelock.Token{token, token}, withdrawLua, keys, 30)
	require.NoError(t, err)
	require.EqualValues(t, 940, left)
	return fence
}

func TestRedis(t *testing.T) {
	client := startRedis(t)
	require.NoError(t, client.HSet(t.Context(), "{fencelock/n}:fencelock:", "c", 7).Err())
	migration, err := redis.Migrate(t.Context(), client)
	require.NoError(t, err)
	require.Equal(t, 1, migration.Counters)

	l, err := redis.New(client)
	withdrawOnRedis(t, testlock.Open(t, l, err))
	testlock.Cycle(t, l, "shared", fencelock.Shared())
}

func TestPrunableFence(t *testing.T) {
	l, err := redis.New(startRedis(t))
	fence := withdrawOnRedis(t, testlock.Open(t, l, err), redis.Prunable())
	pruned, err := fence.Prune(t.Context(), time.Hour)
	require.NoError(t, err)
	require.Zero(t, pruned)
}

func TestRedlock(t *testing.T) {
	l, err := redlock.New([]goredis.UniversalClient{startRedis(t), startRedis(t), startRedis(t)})
	withdrawOnRedis(t, testlock.Open(t, l, err))
}

func TestPostgres(t *testing.T) {
	ctx, server, prefix := t.Context(), testserver.StartPostgres(t), pg.TablePrefix("own_")
	pool, err := pgxpool.New(ctx, server.URL())
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	require.NoError(t, pg.Migrate(ctx, pool, prefix))
	ddl, err := pg.DDL(pg.TablePrefix("ddl_"))
	require.NoError(t, err)
	_, err = pool.Exec(ctx, ddl+createAccount)
	require.NoError(t, err)
	require.Empty(t, server.Strings("SELECT relname FROM pg_class WHERE relname LIKE 'fencelock%'"))

	l, err := pg.NewLease(pool, prefix)
	stale, token := useLocks(t, testlock.Open(t, l, err))
	withdraw := func(tx pgx.Tx) error {
		_, failed := tx.Exec(ctx, withdrawSQL)
		return failed
	}
	require.NoError(t, pg.WithFence(ctx, pool, "n", token, withdraw, prefix))
	require.ErrorIs(t, pg.WithFence(ctx, pool, "n", stale, withdraw, prefix), fencelock.ErrStale)
	require.Equal(t, []string{"970"}, server.Strings("SELECT balance FROM account"))
}

func TestMySQL(t *testing.T) {
	ctx, server, prefix := t.Context(), testserver.StartMySQL(t), mysql.TablePrefix("own_")
	db, err := sql.Open("mysql", server.DSN())
	require.NoError(t, err)
	t.Cleanup(func() { _ = db.Close() })
	require.NoError(t, mysql.Migrate(ctx, db, prefix))
	require.Empty(t, server.Strings("SHOW TABLES LIKE 'fencelock%'"))
	server.Exec(createAccount)

	l, err := mysql.NewLease(db, prefix)
	stale, token := useLocks(t, testlock.Open(t, l, err))
	withdraw := func(tx *sql.Tx) error {
		_, failed := tx.ExecContext(ctx, withdrawSQL)
		return failed
	}
	require.NoError(t, mysql.WithFence(ctx, db, "n", token, withdraw, prefix))
	require.ErrorIs(t, mysql.WithFence(ctx, db, "n", stale, withdraw, prefix), fencelock.ErrStale)
	require.Equal(t, []string{"970"}, server.Strings("SELECT balance FROM account"))

	format1, err := os.ReadFile("../../../../mysql/testdata/format1.sql")
	require.NoError(t, err)
	for statement := range strings.SplitSeq(strings.TrimSpace(string(format1)), ";\n") {
		server.Exec(statement)
	}
	require.NoError(t, mysql.Migrate(ctx, db))
	l, err = mysql.NewLease(db)
	useLocks(t, testlock.Open(t, l, err))
}
