package mysql_test

import (
	"context"
	"database/sql"
	"testing"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/testlock"
	"github.com/fencelock/fencelock/internal/testserver"
	"github.com/fencelock/fencelock/internal/testsql"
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
