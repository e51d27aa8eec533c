package pgsql_test

import (
	"context"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/pg/pgsql"
)

func TestCloseFreesLocksWhileThePoolStillWorks(t *testing.T) {
	ctx, signal := context.WithCancel(t.Context())
	defer signal()
	pool, err := pgxpool.New(ctx, testserver.SharedPostgres(t).NewDatabase(t).URL())
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	db := stdlib.OpenDBFromPool(pool)
	t.Cleanup(func() { _ = db.Close() })
	require.NoError(t, pgsql.Migrate(ctx, db))
	l, err := pgsql.NewLease(db, fencelock.TTL(time.Hour))
	testlock.Acquire(t, testlock.Open(t, l, err), "n")
	signal()
	pool.Reset()
	require.NoError(t, l.Close(testlock.Long(t)))
	next, err := pgsql.NewLease(db)
	testlock.Try(t, testlock.Open(t, next, err), "n")
}
