package sql

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/mem"
)

// The old connections go silent in the middle of the job, while new ones work. The lock's own
// server stays healthy, so only the job's deadline can free the name.
func TestAddItemFreesItsLockAfterASilentFailover(t *testing.T) {
	t.Parallel()
	skipIfShort(t)
	direct, db := openPostgres(t)
	execute(t, db, "INSERT INTO carts VALUES (7, 0)")
	server := testserver.SharedPostgres(t).Addr()
	oldPrimary := testserver.NewProxy(t, server)
	front := testserver.NewProxy(t, oldPrimary.Addr())
	url := strings.Replace(direct.Config().ConnString(), server, front.Addr(), 1)
	pool, err := pgxpool.New(t.Context(), url)
	require.NoError(t, err)
	defer pool.Close()
	defer oldPrimary.Cut() // or Close would wait for the dead connection

	caller, giveUp := context.WithTimeout(t.Context(), 2*time.Minute)
	defer giveUp()
	locker := memLocker(t, mem.NewServer(), time.Hour)
	err = addItem(caller, pool, locker, 7, func(context.Context, int64) (int64, error) {
		front.RetargetNew(server)
		oldPrimary.Drop(testserver.Both)
		return 10, nil
	})
	require.ErrorIs(t, err, context.DeadlineExceeded)
	require.NoError(t, caller.Err(), "the job has no deadline of its own")

	require.NoError(t, addItem(testlock.Long(t), pool, locker, 7, costs(1)))
	require.Equal(t, 1, queryInt(t, db, "SELECT total FROM carts"))
}
