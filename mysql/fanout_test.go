package mysql_test

import (
	"context"
	"database/sql"
	"testing"
	"time"

	driver "github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/internal/test/testsql"
	"github.com/fencelock/fencelock/mysql"
)

func TestOneHolderFansOut(t *testing.T) {
	t.Parallel()
	pool := dial(t, testserver.SharedMySQL(t).NewDatabase(t).DSN())
	pool.SetMaxOpenConns(testsql.FanOutPool)
	l, err := mysql.NewLease(pool)
	testsql.RunFanOut(t, testsql.FanOut{
		Locker: testlock.Open(t, l, err),
		WithFence: func(ctx context.Context, name string, token fencelock.Token, fn func() error, opts ...fencelock.Option) error {
			return mysql.WithFence(ctx, pool, name, token, func(*sql.Tx) error { return fn() }, opts...)
		},
		Migrate:      func(ctx context.Context, opts ...fencelock.Option) error { return mysql.Migrate(ctx, pool, opts...) },
		IdleTimeout:  mysql.IdleTimeout,
		TableOptions: []func(string) fencelock.Option{mysql.TablePrefix},
	})
}

// If the innermost call had to wait for the others, the server would end them for being idle.
func TestFencesOfTenantsDoNotWaitForEachOther(t *testing.T) {
	t.Parallel()
	type tenantKey struct{}
	config, err := driver.ParseDSN(testserver.SharedMySQL(t).DSN())
	require.NoError(t, err)
	require.NoError(t, config.Apply(driver.BeforeConnect(func(ctx context.Context, c *driver.Config) error {
		c.DBName = ctx.Value(tenantKey{}).(string)
		return nil
	})))
	connector, err := driver.NewConnector(config)
	require.NoError(t, err)
	db := sql.OpenDB(connector)
	t.Cleanup(func() { _ = db.Close() })
	fn := nothing
	for range 3 {
		tenant, inner := database(t).Strings("SELECT DATABASE()")[0], fn
		fn = func(*sql.Tx) error {
			return mysql.WithFence(context.WithValue(long(t), tenantKey{}, tenant), db, "x", 1, inner, mysql.IdleTimeout(8*time.Second))
		}
	}
	require.NoError(t, fn(nil))
}
