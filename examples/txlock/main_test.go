package main

import (
	"context"
	"os"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/jobtest"
	"github.com/fencelock/fencelock/pg"
)

func TestMain(m *testing.M) { testserver.Main(m) }

func TestTheREADMEShowsTheWholeProgram(t *testing.T) {
	readme, err := os.ReadFile("../../README.md")
	require.NoError(t, err)
	program, err := os.ReadFile("main.go")
	require.NoError(t, err)
	require.Contains(t, string(readme), "```go\n"+string(program)+"```\n")
}

func TestTheFourthRunOnAnEmptyDatabaseIsRefused(t *testing.T) {
	t.Setenv("DATABASE_URL", testserver.SharedPostgres(t).NewDatabase(t).URL())
	for range 3 {
		require.NoError(t, run(testlock.Bulk(t)))
	}
	require.ErrorContains(t, run(testlock.Long(t)), "no coupon is left")
}

func TestCopiesMayStartTogetherOnAnEmptyDatabase(t *testing.T) {
	server := testserver.SharedPostgres(t).NewDatabase(t)
	t.Setenv("DATABASE_URL", server.URL())
	require.NoError(t, run(testlock.Bulk(t)))
	// Each CREATE lasts long enough for the others to begin.
	server.Exec(`DROP TABLE coupons;
		CREATE FUNCTION slow() RETURNS event_trigger LANGUAGE plpgsql
			AS 'BEGIN PERFORM pg_sleep(0.2); END';
		CREATE EVENT TRIGGER slow ON ddl_command_end EXECUTE FUNCTION slow()`)
	var copies sync.WaitGroup
	for range 3 {
		copies.Go(func() { assert.NoError(t, run(testlock.Bulk(t))) })
	}
	copies.Wait()
}

func TestEachCustomerGetsThreeCoupons(t *testing.T) {
	t.Parallel()
	ctx, server := testlock.Long(t), testserver.SharedPostgres(t).NewDatabase(t)
	server.Exec("CREATE TABLE coupons (customer bigint NOT NULL); GRANT ALL ON coupons TO fencelock")
	var pools []*pgxpool.Pool
	var replicas sync.WaitGroup
	for range 6 {
		pool, err := pgxpool.New(ctx, server.URL())
		require.NoError(t, err)
		t.Cleanup(pool.Close)
		pools = append(pools, pool)
		replicas.Go(func() { assert.NoError(t, pg.Migrate(ctx, pool)) })
	}
	replicas.Wait()
	// The replicas ask for each customer together. Otherwise they could pass without the lock.
	for customer := range int64(20) {
		for _, pool := range pools {
			replicas.Go(func() {
				if err := grantCoupon(ctx, pool, customer); err != nil {
					assert.ErrorContains(t, err, "no coupon is left")
				}
			})
		}
		replicas.Wait()
	}
	require.Len(t, server.Strings("SELECT customer FROM coupons GROUP BY customer HAVING count(*) = 3"), 20)
}

func TestGrantCouponSurvivesEveryPause(t *testing.T) {
	t.Setenv("DATABASE_URL", testserver.SharedPostgres(t).NewDatabase(t).URL())
	require.NoError(t, run(testlock.Bulk(t))) // creates the tables
	admin, err := pgxpool.New(t.Context(), os.Getenv("DATABASE_URL"))
	require.NoError(t, err)
	defer admin.Close()
	leaveOne := func() error {
		_, err := admin.Exec(t.Context(), "DELETE FROM coupons; INSERT INTO coupons VALUES (7), (7)")
		return err
	}
	read := func() (n int, err error) {
		err = admin.QueryRow(t.Context(), "SELECT count(*) FROM coupons").Scan(&n)
		return n, err
	}
	jobtest.Run(t, leaveOne, read, func(ctx context.Context, p *jobtest.Process) error {
		config := admin.Config()
		config.ConnConfig.DialFunc = p.DialContext
		pool, err := pgxpool.NewWithConfig(ctx, config)
		if err != nil {
			return err
		}
		defer pool.Close()
		return grantCoupon(ctx, pool, 7)
	})
}
