package sql

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/pg"
)

func TestTheScheduledJobDeletesOnlyExpiredSessions(t *testing.T) {
	t.Parallel()
	skipIfShort(t) // it waits for a full minute
	pool, db := openPostgres(t)
	execute(t, db, `CREATE TABLE sessions (id int, expires timestamptz);
		INSERT INTO sessions VALUES (1, now() - interval '1 day'), (2, now() + interval '1 day')`)

	ctx, stop := context.WithCancel(t.Context())
	var replicas sync.WaitGroup
	defer replicas.Wait()
	defer stop()
	for range 2 {
		locker, err := pg.OpenLease(pool.Config())
		require.NoError(t, err)
		replicas.Go(func() {
			assert.NoError(t, expireSessions(ctx, pool, locker))
			assert.NoError(t, locker.Close(t.Context()))
		})
	}
	require.Eventually(t, func() bool {
		var n int
		err := pool.QueryRow(ctx, "SELECT count(*) FROM sessions WHERE id = 1").Scan(&n)
		return err == nil && n == 0
	}, 3*time.Minute, 100*time.Millisecond)
	require.Equal(t, 1, queryInt(t, db, "SELECT count(*) FROM sessions WHERE id = 2"))
}
