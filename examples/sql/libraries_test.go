package sql

import (
	"context"
	"database/sql"
	"errors"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/jmoiron/sqlx"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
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

	var committed []int64
	// Each function adds an invoice, reads it back, and then returns result.
	for library, add := range map[string]func(id int64, result error) func(*sql.Tx) error{
		"sqlx": func(id int64, result error) func(*sql.Tx) error {
			return inSqlx(db, func(tx *sqlx.Tx) error {
				query, args, failure := db.BindNamed("INSERT INTO invoices VALUES (:id, :total)", invoice{id, 2})
				require.NoError(t, failure)
				tx.MustExecContext(ctx, query, args...)
				var got invoice
				require.NoError(t, tx.GetContext(ctx, &got, "SELECT * FROM invoices WHERE id = $1", id))
				require.EqualValues(t, 2, got.Total)
				return result
			})
		},
	} {
		fenced, locked, refused := rand.Int64(), rand.Int64(), rand.Int64()
		committed = append(committed, fenced, locked)
		require.NoError(t, pgsql.WithFence(ctx, pool, library, 5, add(fenced, nil)))
		require.ErrorIs(t, pgsql.WithFence(ctx, pool, library, 5, add(refused, errUndo)), errUndo)
		require.ErrorIs(t, pgsql.WithFence(ctx, pool, library, 4, add(refused, nil)), fencelock.ErrStale)
		require.NoError(t, pgsql.WithTxLock(ctx, pool, "locked", add(locked, nil)))
		require.ErrorIs(t, pgsql.WithTxLock(ctx, pool, "locked", add(refused, errUndo)), errUndo)
	}
	var ids []int64
	require.NoError(t, orm.Model(&invoice{}).Pluck("id", &ids).Error, "the *gorm.DB itself is not bound to a transaction")
	require.ElementsMatch(t, committed, ids)

	var adding sync.WaitGroup
	for range 20 {
		adding.Go(func() { assert.NoError(t, addWithGORM(ctx, orm, ids[0], 1)) })
	}
	adding.Wait()
	require.Equal(t, []string{"22"}, server.Strings("SELECT total FROM invoices WHERE id = $1", ids[0]))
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
