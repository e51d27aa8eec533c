package pg_test

import (
	"os"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/pg"
)

// createFormat1 creates the tables as the first release did, with rows in each state that it left.
func createFormat1(t testing.TB, pool *pgxpool.Pool, prefix string) {
	t.Helper()
	schema, err := os.ReadFile("testdata/format1.sql")
	require.NoError(t, err)
	script := strings.NewReplacer("fencelock_locks", `"`+prefix+`locks"`, "fencelock_rows", `"`+prefix+`rows"`, "fencelock_fences", `"`+prefix+`fences"`).
		Replace(string(schema) + `
		INSERT INTO fencelock_locks (key, name, token, owner, expires_at, released) VALUES
			(sha256('fencelock/ahead'), 'ahead', 4000000000000000, NULL, NULL, gen_random_uuid()),
			(sha256('fencelock/held'), 'held', 5, gen_random_uuid(), now() + interval '1 hour', NULL);
		INSERT INTO fencelock_fences VALUES (sha256('fencelock/n'), 'n', 7, 7)`)
	_, err = pool.Exec(long(t), script)
	require.NoError(t, err)
}

func requireFormat1Kept(t testing.TB, pool *pgxpool.Pool, prefix string) {
	t.Helper()
	l := open(t, pool, pg.TablePrefix(prefix))
	require.Greater(t, cycle(t, l, "ahead"), fencelock.Token(4000000000000000))
	_, err := l.TryAcquire(long(t), "held")
	require.ErrorIs(t, err, fencelock.ErrHeld)
	tx := begin(t, pool)
	fence, err := pg.NewFence(tx, pg.TablePrefix(prefix))
	require.NoError(t, err)
	require.ErrorIs(t, fence.Admit(long(t), "n", 6), fencelock.ErrStale)
	require.ErrorIs(t, fence.Strict().Admit(long(t), "n", 7), fencelock.ErrStale)
	require.NoError(t, tx.Rollback(long(t)))
}
