package torture

import (
	"context"
	"crypto/rand"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/assert"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/backoff"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/pg"
)

// onPostgresInGroups is onPostgres, and fails unless callers have shared a statement.
func onPostgresInGroups(t *testing.T) world {
	w := onPostgres(t)
	t.Cleanup(func() {
		const shared = `SELECT count(*) FROM fencelock_locks WHERE name LIKE '%/crowd-%'
			GROUP BY xmin::text HAVING count(*) > 1`
		assert.NotEmpty(t, w.nodes[0].(*testserver.Postgres).Strings(shared), "groups have formed")
	})
	return w
}

// openPGInGroups gives the Locker a pool of two, and a crowd of callers that keeps it busy.
func openPGInGroups(servers []string, opts ...fencelock.Option) (locker, error) {
	work, err := pgxpool.New(context.Background(), servers[0]+"&pool_max_conns=4&connect_timeout=2")
	if err != nil {
		return nil, err
	}
	config := work.Config()
	config.MaxConns = 2
	locks, err := pgxpool.NewWithConfig(context.Background(), config)
	if err != nil {
		return nil, err
	}
	l, err := pg.NewLease(locks, opts...)
	if err != nil {
		return nil, err
	}
	ctx, stop := context.WithCancel(context.Background())
	var crowd sync.WaitGroup
	crowd.Go(func() {
		for backoff.Sleep(ctx, 20*time.Millisecond) == nil {
			lockNewNames(ctx, l)
		}
	})
	closeAll := func() { stop(); crowd.Wait(); locks.Close(); work.Close() }
	return sqlLocker{owned{l, closeAll}, pgIncrementer(work), pgGuards(work)}, nil
}

// lockNewNames ignores errors, which the faults cause. The run looks for what they leave behind.
func lockNewNames(ctx context.Context, l fencelock.Locker) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	var callers sync.WaitGroup
	for range 6 {
		callers.Go(func() {
			_ = fencelock.WithLock(ctx, l, "crowd-"+rand.Text(), func(context.Context, fencelock.Token) error { return nil })
		})
	}
	callers.Wait()
}
