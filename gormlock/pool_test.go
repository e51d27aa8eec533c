package gormlock_test

import (
	"context"
	"database/sql"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"gorm.io/gorm"
	"gorm.io/plugin/dbresolver"

	"github.com/fencelock/fencelock/gormlock"
	"github.com/fencelock/fencelock/mysql"
	"github.com/fencelock/fencelock/pg/pgsql"
)

func TestAHandleThatIsATransactionIsRefused(t *testing.T) {
	onEachSetUp(t, func(t *testing.T, open opener) {
		ctx, db := t.Context(), open()
		for name, guard := range guards {
			inner := func(tx *gorm.DB) error { return guard(ctx, tx, add(1, 1)) }
			err := db.Transaction(undone(inner))
			require.Equal(t, []int64{100, 100}, balances(t, db), "%s survived the rollback", name)
			require.ErrorContains(t, err, "gormlock."+name+": the *gorm.DB is a transaction")
			require.ErrorContains(t, gormlock.WithTxLock(ctx, db, "n", inner), "is a transaction")
		}
		migrate := func(tx *gorm.DB) error { return gormlock.Migrate(ctx, tx) }
		require.ErrorContains(t, db.Transaction(migrate), "is a transaction")
	})
}

func TestWithDBResolverAllRunsOnThePrimary(t *testing.T) {
	onEachSetUp(t, func(t *testing.T, open opener) {
		ctx, primary, replica := t.Context(), open(), open()
		resolved := func(first *gorm.DB, sources ...gorm.Dialector) *gorm.DB {
			db, err := gorm.Open(dialectorOf(t, first), &gorm.Config{PrepareStmt: first.PrepareStmt})
			require.NoError(t, err)
			require.NoError(t, db.Use(dbresolver.Register(dbresolver.Config{
				Sources: sources, Replicas: []gorm.Dialector{dialectorOf(t, replica)},
				Policy: dbresolver.StrictRoundRobinPolicy(),
			})))
			return db
		}
		job := func(tx *gorm.DB) error {
			return errors.Join(add(1, 1)(tx), add(1, 1)(tx.Clauses(dbresolver.Read).WithContext(ctx)))
		}
		db := resolved(primary)
		withTwo := resolved(primary, dialectorOf(t, open()), dialectorOf(t, open()))
		for _, right := range []*gorm.DB{db, db.Clauses(dbresolver.Write), withTwo} {
			require.NoError(t, gormlock.WithTxLock(ctx, right, "n", job))
		}
		for _, wrong := range []*gorm.DB{
			db.Clauses(dbresolver.Read),
			withTwo.Clauses(dbresolver.Write), withTwo.Clauses(dbresolver.Write), // each source
		} {
			require.ErrorContains(t, gormlock.WithTxLock(ctx, wrong, "n", job), "another pool")
		}
		require.Equal(t, []int64{106, 100}, balances(t, primary))
		require.Equal(t, []int64{100, 100}, balances(t, db), "other reads still go to the replica")
	})
}

type renamed struct{ gorm.Dialector }

func (renamed) Name() string { return "sqlite" }

func TestWrongArgumentsAreRefused(t *testing.T) {
	onEachSetUp(t, func(t *testing.T, open opener) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		db := open()
		call := func(db *gorm.DB) error { return gormlock.WithTxLock(ctx, db, "n", add(1, 1)) }
		require.ErrorContains(t, db.Connection(call), "*sql.Conn")
		require.ErrorContains(t, call(nil), "nil")
		require.ErrorContains(t, call(&gorm.DB{}), "not opened")
		require.ErrorIs(t, call(db.First(&wallet{}, 9)), gorm.ErrRecordNotFound)
		require.ErrorContains(t, gormlock.WithTxLock(ctx, db, "n", nil), "nil")
		sqlite := db.Session(&gorm.Session{})
		sqlite.Dialector = renamed{db.Dialector}
		require.ErrorContains(t, gormlock.Migrate(ctx, sqlite), `the dialect is "sqlite"`)

		own, other := pgsql.Isolation(sql.LevelSerializable), mysql.Isolation(sql.LevelSerializable)
		if db.Name() == "mysql" {
			own, other = other, own
		}
		require.ErrorContains(t, gormlock.WithTxLock(ctx, db, "n", add(1, 1), other), "Isolation")
		require.NoError(t, gormlock.WithTxLock(ctx, db, "n", add(1, 1), own))
		require.Equal(t, []int64{101, 100}, balances(t, db))
	})
}
