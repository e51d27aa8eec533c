package pg_test

import (
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/pg"
)

func TestAPoolOfNew2HasAllButSessionLocksAndWakeUps(t *testing.T) {
	t.Parallel()
	pool, err := pgxpool.New2(long(t), database(t).URL(), pgxpool.Options{})
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	requireHandOver(t, pool)
	testlock.Check(t, open(t, pool)).Require(t, "wake-up", fencelock.LevelWarning, "not with New2")

	for token := range fencelock.Token(3) { // later calls on a connection use prepared statements
		require.NoError(t, pg.WithTxLock(long(t), pool, "locked", noWork))
		require.NoError(t, pg.WithFence(long(t), pool, "fenced", token+1, noWork))
	}

	_, err = pg.NewRow(pool)
	require.ErrorContains(t, err, "not with New2")
	_, err = pg.NewAdvisory(pool)
	require.ErrorContains(t, err, "not with New2")
}
