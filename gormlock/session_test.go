package gormlock_test

import (
	"context"
	"database/sql"
	"errors"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"

	"github.com/fencelock/fencelock/gormlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

type tenantKey struct{}

// limitUpdatesToTheTenantOfTheContext installs a plugin that leaves an update without a tenant
// alone, as that of an administrator.
func limitUpdatesToTheTenantOfTheContext(t *testing.T, db *gorm.DB) {
	limit := func(db *gorm.DB) {
		if tenant := db.Statement.Context.Value(tenantKey{}); tenant != nil {
			db.Where("tenant = ?", tenant)
		}
	}
	require.NoError(t, db.Callback().Update().Before("gorm:update").Register("tenant", limit))
}

func emptyWallets(tx *gorm.DB) error {
	return tx.Model(&wallet{}).Where("balance > 0").Update("balance", 0).Error
}

// emptied lets guard run emptyWallets on handle, and returns the balances. Then it restores them.
func emptied(ctx context.Context, t *testing.T, guard guard, db, handle *gorm.DB) []int64 {
	t.Helper()
	require.NoError(t, guard(ctx, handle, emptyWallets))
	after := balances(t, db)
	require.NoError(t, db.Exec("UPDATE wallets SET balance = 100").Error)
	return after
}

func TestTheFunctionChangesTheSameTenantsAsInATransactionOfGORM(t *testing.T) {
	ofGORM := func(_ context.Context, db *gorm.DB, fn func(*gorm.DB) error) error {
		return db.Transaction(fn)
	}
	onEachSetUp(t, func(t *testing.T, open opener) {
		ctx, db := t.Context(), open()
		limitUpdatesToTheTenantOfTheContext(t, db)
		ofTenant := func(db *gorm.DB) *gorm.DB { return db.Where("tenant = 2") }
		one, all := []int64{100, 0}, []int64{0, 0}
		for kind, test := range map[string]struct {
			handle *gorm.DB
			want   []int64
		}{
			"Open":        {db, all},
			"Where":       {ofTenant(db), one},
			"Scopes":      {db.Scopes(ofTenant), one},
			"Session":     {ofTenant(db).Session(&gorm.Session{}), one},
			"PrepareStmt": {ofTenant(db).Session(&gorm.Session{PrepareStmt: true}), one},
			"NewDB":       {ofTenant(db).Session(&gorm.Session{NewDB: true}), all},
			"WithContext": {db.WithContext(context.WithValue(ctx, tenantKey{}, 2)), one},
		} {
			require.Equal(t, test.want, emptied(ctx, t, ofGORM, db, test.handle), kind)
			for name, guard := range guards {
				got := emptied(ctx, t, guard, db, test.handle)
				assert.Equal(t, test.want, got, "%s on the handle of %s", name, kind)
			}
			require.NotEmpty(t, balances(t, test.handle), "the handle stays usable")
		}
	})
}

// Row-level security often gets its tenant in this way.
func TestAHookOfTheDriverGetsTheTenantOfTheHandle(t *testing.T) {
	config, err := pgx.ParseConfig(testserver.EmptyPostgres(t).URL())
	require.NoError(t, err)
	setTenant := func(ctx context.Context, c *pgx.Conn) error {
		tenant, _ := ctx.Value(tenantKey{}).(string)
		_, failure := c.Exec(ctx, "SELECT set_config('app.tenant', $1, false)", tenant)
		return failure
	}
	pool := stdlib.OpenDB(*config,
		stdlib.OptionAfterConnect(setTenant), stdlib.OptionResetSession(setTenant))
	t.Cleanup(func() { _ = pool.Close() })
	db, err := gorm.Open(postgres.New(postgres.Config{Conn: pool}))
	require.NoError(t, err)
	require.NoError(t, gormlock.Migrate(t.Context(), db))

	var tenant string
	readTenant := func(tx *gorm.DB) error {
		return tx.Raw("SELECT current_setting('app.tenant')").Scan(&tenant).Error
	}
	handle := db.WithContext(context.WithValue(t.Context(), tenantKey{}, "2"))
	require.NoError(t, handle.Transaction(readTenant))
	require.Equal(t, "2", tenant)
	for name, guard := range guards {
		require.NoError(t, guard(t.Context(), handle, readTenant), name)
		assert.Equal(t, "2", tenant, name)
	}
}

func TestTheContextOfTheCallComesFirst(t *testing.T) {
	onEachSetUp(t, func(t *testing.T, open opener) {
		db := open()
		limitUpdatesToTheTenantOfTheContext(t, db)
		ended, cancel := context.WithCancelCause(context.WithValue(t.Context(), tenantKey{}, 2))
		cancel(errUndo)
		ctx := context.WithValue(context.Background(), tenantKey{}, 1)
		got := emptied(ctx, t, guards["WithTxLock"], db, db.WithContext(ended))
		require.Equal(t, []int64{0, 100}, got)

		require.NoError(t, gormlock.WithTxLock(ctx, db.WithContext(ended), "n", func(tx *gorm.DB) error {
			return context.Cause(tx.Statement.Context)
		}))
		for _, handle := range []*gorm.DB{db, db.WithContext(ctx)} {
			require.NoError(t, gormlock.WithTxLock(ctx, handle, "n", func(tx *gorm.DB) error {
				require.Same(t, ctx, tx.Statement.Context, "a hook may assert its type")
				return nil
			}))
		}
	})
}

func TestHooksSavepointsAndSessionsStayInTheTransaction(t *testing.T) {
	onEachSetUp(t, func(t *testing.T, open opener) {
		ctx, db := t.Context(), open()
		work := func(tx *gorm.DB) error {
			require.Equal(t, ctx, tx.Statement.Context)
			require.ErrorIs(t, tx.Transaction(undone(add(1, 50))), errUndo)
			return errors.Join(
				tx.Transaction(add(1, 1)),
				add(2, 1)(tx.Session(&gorm.Session{PrepareStmt: true})),
				tx.CreateInBatches([]wallet{{ID: 3}, {ID: 4}}, 1).Error,
				gorm.G[wallet](tx).Create(ctx, &wallet{ID: 5}))
		}
		audits := func() (n int64) {
			require.NoError(t, db.Model(&audit{}).Count(&n).Error)
			return n
		}
		require.ErrorIs(t, gormlock.WithFence(ctx, db, "n", 1, undone(work)), errUndo)
		require.Equal(t, []int64{100, 100}, balances(t, db))
		require.Zero(t, audits())
		require.NoError(t, gormlock.WithTxLock(ctx, db, "m", work))
		require.Equal(t, []int64{101, 101, 0, 0, 0}, balances(t, db))
		require.EqualValues(t, 3, audits())
	})
}

// Job queues and outboxes get at the transaction of GORM in this way.
func TestAnotherLibraryCanWriteInTheTransaction(t *testing.T) {
	onEachSetUp(t, func(t *testing.T, open opener) {
		ctx, db := t.Context(), open()
		credit := func(tx *gorm.DB) error {
			require.IsType(t, &sql.Tx{}, tx.Statement.ConnPool)
			_, err := tx.Statement.ConnPool.ExecContext(ctx, "UPDATE wallets SET balance = balance + 1")
			return err
		}
		for _, guard := range guards {
			require.NoError(t, guard(ctx, db, credit))
			require.ErrorIs(t, guard(ctx, db, undone(credit)), errUndo)
		}
		require.Equal(t, []int64{104, 104}, balances(t, db))
	})
}

func TestTheCallFailsIfTheFunctionBreaksTheTransaction(t *testing.T) {
	onEachSetUp(t, func(t *testing.T, open opener) {
		db := open()
		for slip, makeSlip := range map[string]func(*gorm.DB) *gorm.DB{
			"Commit":           (*gorm.DB).Commit,
			"Begin and Commit": func(tx *gorm.DB) *gorm.DB { return tx.Begin().Commit() },
			"Rollback":         (*gorm.DB).Rollback,
			"RollbackTo":       func(tx *gorm.DB) *gorm.DB { return tx.RollbackTo("missing") },
		} {
			for name, guard := range guards {
				assert.Error(t, guard(t.Context(), db, func(tx *gorm.DB) error {
					makeSlip(tx)
					_ = emptyWallets(tx)
					return nil
				}), "%s in %s", slip, name)
			}
		}
		require.Equal(t, []int64{100, 100}, balances(t, db), "no later write runs without the lock")
	})
}
