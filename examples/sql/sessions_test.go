package sql

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/mem"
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

// A job finds session 2 valid just before a run, and extends it only after that run.
func TestTheScheduledJobSparesASessionThatIsBeingExtended(t *testing.T) {
	t.Parallel()
	skipIfShort(t) // it waits for a full minute
	pool, db := openPostgres(t)
	execute(t, db, "CREATE TABLE sessions (id int, expires timestamptz)")
	slot := time.Now().Add(10 * time.Second).Truncate(time.Minute).Add(time.Minute)
	_, err := pool.Exec(t.Context(), "INSERT INTO sessions VALUES (1, $1), (2, $2)",
		slot.Add(-time.Minute-time.Second), slot.Add(-time.Second))
	require.NoError(t, err)
	const valid = "SELECT count(*) FROM sessions WHERE id = 2 AND expires > now()"
	require.Equal(t, 1, queryInt(t, db, valid))

	ctx, stop := context.WithCancel(t.Context())
	locker := memLocker(t, mem.NewServer(), 30*time.Second)
	var replica sync.WaitGroup
	defer replica.Wait()
	defer stop()
	replica.Go(func() { assert.NoError(t, expireSessions(ctx, pool, locker)) })
	require.Eventually(t, func() bool {
		var n int
		err := pool.QueryRow(ctx, "SELECT count(*) FROM sessions WHERE id = 1").Scan(&n)
		return err == nil && n == 0
	}, 3*time.Minute, 100*time.Millisecond)

	execute(t, db, "UPDATE sessions SET expires = now() + interval '1 day' WHERE id = 2")
	require.Equal(t, 1, queryInt(t, db, valid))
}
