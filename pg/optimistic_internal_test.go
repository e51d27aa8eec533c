package pg

import (
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/option"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

// Between the two statements of NewOptimisticTokens, another source can issue a greater token, and a crash can make the
// server forget that token.
func TestOptimisticTokenIsGreaterThanOneThatACrashHasRemoved(t *testing.T) {
	t.Parallel()
	server := testserver.StartPostgres(t, "fsync=on", "wal_writer_delay=10s") // so only a synchronous commit writes to the disk
	pool, err := pgxpool.New(t.Context(), server.URL())
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	require.NoError(t, Migrate(t.Context(), pool))
	db, err := openDatabase(pool, option.Set{})
	require.NoError(t, err)
	c := counter{db, "k"}
	for range 10 {
		_, err := nextOfRow(soon(t), db, c.key) // the next one need not wait for the disk
		require.NoError(t, err)
		old, now, err := c.Read(soon(t))
		require.NoError(t, err)
		forgotten, err := nextOfRow(soon(t), db, c.key)
		require.NoError(t, err)
		server.Kill()
		server.Restart()
		if len(server.Strings("SELECT FROM fencelock_locks WHERE token = $1::bigint", old)) == 0 {
			continue // the server has written the last token to the disk by chance
		}
		done, err := c.Set(soon(t), old, now)
		require.NoError(t, err)
		require.False(t, done, "this token is lower than %d", forgotten)
		next, err := nextOptimistic(soon(t), db, c.key)
		require.NoError(t, err)
		require.Greater(t, next, forgotten)
		return
	}
	t.Fatal("the server has forgotten nothing")
}
