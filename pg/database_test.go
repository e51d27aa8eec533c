package pg_test

import (
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/test/testlock"
)

func TestAPoolNeedsNoRuntimeParams(t *testing.T) {
	t.Parallel()
	none := func(c *pgxpool.Config) { c.ConnConfig.RuntimeParams = nil }
	requireHandOver(t, connect(t, database(t).URL(), none))
}

// requireHandOver makes one Locker wait for the lease of another.
func requireHandOver(t *testing.T, pool *pgxpool.Pool) {
	t.Helper()
	ctx, holder, waiter := long(t), open(t, pool), open(t, pool)
	held, err := holder.Acquire(ctx, "n")
	require.NoError(t, err)
	result := make(chan error, 1)
	go func() {
		_, failure := waiter.Acquire(ctx, "n")
		result <- failure
	}()
	testlock.Eventually(t, func() bool {
		s, failure := holder.Status(ctx, "n")
		return failure == nil && s.Waiters == 1
	}, "the second Locker waits")
	require.NoError(t, held.Release(ctx))
	require.NoError(t, <-result)
}
