package sql

import (
	"context"
	"crypto/rand"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/jobtest"
	"github.com/fencelock/fencelock/mem"
)

func TestAJobThatStoresItsIDAddsOnceAlthoughItIsRetried(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	t.Parallel()
	admin, db := openPostgres(t)
	execute(t, db, "CREATE TABLE requests (cart bigint, id text, PRIMARY KEY (cart, id))")
	execute(t, db, "INSERT INTO carts VALUES (7, 0)")
	reset := func() error {
		_, err := admin.Exec(t.Context(), "DELETE FROM requests; UPDATE carts SET total = 0")
		return err
	}
	read := func() (total int64, err error) {
		err = admin.QueryRow(t.Context(), "SELECT total FROM carts").Scan(&total)
		return total, err
	}

	jobtest.Run(t, reset, read, func(ctx context.Context, p *jobtest.Process) error {
		config := admin.Config()
		config.ConnConfig.DialFunc = p.DialContext
		pool, err := pgxpool.NewWithConfig(ctx, config)
		if err != nil {
			return err
		}
		defer pool.Close()
		request := rand.Text()
		for range 3 {
			if err = addItemOnce(ctx, pool, p.Locker(), request, 7, costs(5)); err == nil {
				break
			}
		}
		return err
	})
}

// The primary key alone would keep the data right, but the repeat would never succeed.
func TestARepeatedRequestSucceeds(t *testing.T) {
	t.Parallel()
	pool, db := openPostgres(t)
	execute(t, db, "CREATE TABLE requests (cart bigint, id text, PRIMARY KEY (cart, id))")
	execute(t, db, "INSERT INTO carts VALUES (7, 0), (8, 0)")
	locker := memLocker(t, mem.NewServer(), time.Hour)
	for _, cart := range []int64{7, 7, 8} {
		require.NoError(t, addItemOnce(t.Context(), pool, locker, "r1", cart, costs(5)))
	}
	var sum int64
	require.NoError(t, pool.QueryRow(t.Context(), "SELECT sum(total) FROM carts").Scan(&sum))
	require.EqualValues(t, 10, sum, "once for each cart")
}
