package sql

import (
	"context"
	"database/sql"
	"errors"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jmoiron/sqlx"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/uptrace/bun"
	"github.com/uptrace/bun/dialect/pgdialect"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/examples/internal/recipetest"
	"github.com/fencelock/fencelock/gormlock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/pg/pgsql"
)

var errUndo = errors.New("undo it")

func TestTheRecipesWriteInTheGuardedTransaction(t *testing.T) {
	t.Parallel()
	ctx, server := t.Context(), testserver.SharedPostgres(t).NewDatabase(t)
	orm, err := gorm.Open(postgres.Open(server.URL()))
	require.NoError(t, err)
	pool, err := orm.DB()
	require.NoError(t, err)
	t.Cleanup(func() { _ = pool.Close() }) // after the Locker
	locker, err := newSQLLocker(ctx, pool)
	testlock.Cycle(t, testlock.Open(t, locker, err), "a")
	require.NoError(t, orm.AutoMigrate(&invoice{}))
	db := sqlx.NewDb(pool, "pgx")

	// The function adds an invoice, reads it back, and then returns result.
	add := func(id int64, result error) func(*sql.Tx) error {
		return inSqlx(db, func(tx *sqlx.Tx) error {
			query, args, failure := db.BindNamed("INSERT INTO invoices VALUES (:id, :total)", invoice{id, 2})
			require.NoError(t, failure)
			tx.MustExecContext(ctx, query, args...)
			var got invoice
			require.NoError(t, tx.GetContext(ctx, &got, "SELECT * FROM invoices WHERE id = $1", id))
			require.EqualValues(t, 2, got.Total)
			return result
		})
	}
	const fenced, locked, refused = 1, 2, 3
	require.NoError(t, pgsql.WithFence(ctx, pool, "fenced", 5, add(fenced, nil)))
	require.ErrorIs(t, pgsql.WithFence(ctx, pool, "fenced", 5, add(refused, errUndo)), errUndo)
	require.ErrorIs(t, pgsql.WithFence(ctx, pool, "fenced", 4, add(refused, nil)), fencelock.ErrStale)
	require.NoError(t, pgsql.WithTxLock(ctx, pool, "locked", add(locked, nil)))
	require.ErrorIs(t, pgsql.WithTxLock(ctx, pool, "locked", add(refused, errUndo)), errUndo)
	var ids []int64
	require.NoError(t, orm.Model(&invoice{}).Pluck("id", &ids).Error)
	require.ElementsMatch(t, []int64{fenced, locked}, ids)

	var adding sync.WaitGroup
	for range 20 {
		adding.Go(func() { assert.NoError(t, addWithGORM(ctx, orm, ids[0], 1)) })
	}
	adding.Wait()
	require.Equal(t, []string{"22"}, server.Strings("SELECT total FROM invoices WHERE id = $1", ids[0]))
}

func TestSqlxKeepsTheMapperAndFailsLoudlyWithoutItsOtherSettings(t *testing.T) {
	t.Parallel()
	_, pool := openPostgres(t)
	db := sqlx.NewDb(pool, "pgx").Unsafe()
	db.MapperFunc(func(field string) string { return "our_" + strings.ToLower(field) })
	locked := func(fn func(*sqlx.Tx) error) error {
		return pgsql.WithTxLock(t.Context(), pool, "a", inSqlx(db, fn))
	}
	var v invoice
	const read = "SELECT 7 AS our_total, 8 AS other"
	require.NoError(t, locked(func(tx *sqlx.Tx) error { return tx.Unsafe().Get(&v, read) }))
	require.EqualValues(t, 7, v.Total)
	require.ErrorContains(t, locked(func(tx *sqlx.Tx) error { return tx.Get(&v, read) }), "other")
	require.ErrorContains(t, locked(func(tx *sqlx.Tx) error {
		_, err := tx.NamedExec("INSERT INTO invoices VALUES (:our_id, :our_total)", v)
		return err
	}), "syntax error")
}

func TestBunKeepsTheTenantOfItsHandle(t *testing.T) {
	t.Parallel()
	_, pool := openPostgres(t)
	db := bun.NewDB(pool, pgdialect.New()).WithNamedArg("tenant", 2)
	var tenant int
	require.NoError(t, pgsql.WithTxLock(t.Context(), pool, "a", func(tx *sql.Tx) error {
		return db.NewSelect().Conn(tx).ColumnExpr("?tenant").Scan(t.Context(), &tenant)
	}))
	require.Equal(t, 2, tenant)
}

func TestGORMSurvivesFaults(t *testing.T) {
	t.Parallel()
	recipetest.CheckFaults(t, func(t *testing.T) recipetest.Wrapper {
		_, db := openPostgres(t)
		orm, err := gorm.Open(postgres.New(postgres.Config{Conn: db}))
		require.NoError(t, err)
		wrapper := recipetest.InTxLock(t, db, nil)
		wrapper.Call = func(ctx context.Context, work recipetest.Work) error {
			return gormlock.WithTxLock(ctx, orm, "invoices", func(tx *gorm.DB) error {
				require.NoError(t, tx.Create(&invoice{ID: rand.Int64()}).Error)
				return work(tx.Statement.Context)
			}, pgsql.IdleTimeout(time.Hour))
		}
		return wrapper
	})
}

func TestSqlxSurvivesFaults(t *testing.T) {
	t.Parallel()
	recipetest.CheckFaults(t, func(t *testing.T) recipetest.Wrapper {
		_, db := openPostgres(t)
		return recipetest.InTxLock(t, db, func(ctx context.Context, work recipetest.Work) func(*sql.Tx) error {
			return inSqlx(sqlx.NewDb(db, "pgx"), func(tx *sqlx.Tx) error {
				tx.MustExecContext(ctx, "INSERT INTO invoices (id) VALUES ($1)", rand.Int64())
				return work(ctx)
			})
		})
	})
}
