package sql

import (
	"errors"
	"testing"

	"github.com/jmoiron/sqlx"
	"github.com/stretchr/testify/require"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/testlock"
	"github.com/fencelock/fencelock/internal/testserver"
)

var errUndo = errors.New("undo it")

func TestTheRecipesWriteInTheFencedTransaction(t *testing.T) {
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

	// Each function adds an invoice, reads it back, and then returns result.
	for library, add := range map[string]func(id string, token fencelock.Token, result error) error{
		"GORM": func(id string, token fencelock.Token, result error) error {
			return withGORM(ctx, orm, "GORM", token, func(tx *gorm.DB) error {
				require.NoError(t, tx.Transaction(func(nested *gorm.DB) error { return nested.Create(&invoice{id, 1}).Error }))
				require.NoError(t, tx.Save(&invoice{id, 2}).Error)
				var got invoice
				require.NoError(t, tx.First(&got, "id = ?", id).Error)
				require.EqualValues(t, 2, got.Total)
				return result
			})
		},
		"sqlx": func(id string, token fencelock.Token, result error) error {
			return withSqlx(ctx, db, "sqlx", token, func(tx *sqlx.Tx) error {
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
		require.NoError(t, add(library, 5, nil))
		require.ErrorIs(t, add(library+" undone", 5, errUndo), errUndo)
		require.ErrorIs(t, add(library+" stale", 4, nil), fencelock.ErrStale)
	}
	var ids []string
	require.NoError(t, orm.Model(&invoice{}).Pluck("id", &ids).Error, "the *gorm.DB itself is not bound to a transaction")
	require.ElementsMatch(t, []string{"GORM", "sqlx"}, ids)
}
