package gormlock_test

import (
	"context"
	"database/sql"
	"errors"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
	gormmysql "gorm.io/driver/mysql"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"
	"gorm.io/gorm/clause"
	"gorm.io/gorm/logger"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/gormlock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

// GORM cannot stop the goroutine of its cache for PrepareStmt.
func TestMain(m *testing.M) {
	testserver.Main(m, goleak.IgnoreTopFunction("gorm.io/gorm/internal/lru.NewLRU[...].func1"))
}

var errUndo = errors.New("undo it")

type wallet struct{ ID, Tenant, Balance int64 }

type audit struct{ ID, WalletID int64 }

func (w *wallet) AfterCreate(tx *gorm.DB) error { return tx.Create(&audit{WalletID: w.ID}).Error }

// opener returns a new database with our tables, and the wallets 1 and 2 of the tenants 1 and 2.
type opener func() *gorm.DB

func onEachSetUp(t *testing.T, test func(*testing.T, opener)) {
	for _, dialect := range []string{"postgres", "mysql"} {
		for suffix, tuned := range map[string]bool{"": false, " with PrepareStmt": true} {
			t.Run(dialect+suffix, func(t *testing.T) {
				test(t, func() *gorm.DB { return open(t, dialect, tuned) })
			})
		}
	}
}

func open(t *testing.T, dialect string, prepare bool) *gorm.DB {
	var dialector gorm.Dialector
	if dialect == "postgres" {
		dialector = postgres.Open(testserver.EmptyPostgres(t).URL())
	} else {
		dialector = gormmysql.Open(testserver.SharedMySQL(t).NewDatabase(t).DSN())
	}
	config := &gorm.Config{PrepareStmt: prepare, TranslateError: true, Logger: logger.Discard}
	db, err := gorm.Open(dialector, config)
	require.NoError(t, err)
	t.Cleanup(func() { _ = poolOf(t, db).Close() })
	require.NoError(t, gormlock.Migrate(t.Context(), db))
	require.NoError(t, db.AutoMigrate(&wallet{}, &audit{}))
	require.NoError(t, db.Exec("INSERT INTO wallets VALUES (1, 1, 100), (2, 2, 100)").Error)
	return db
}

func poolOf(t *testing.T, db *gorm.DB) *sql.DB {
	pool, err := db.DB()
	require.NoError(t, err)
	return pool
}

func dialectorOf(t *testing.T, db *gorm.DB) gorm.Dialector {
	if db.Name() == "postgres" {
		return postgres.New(postgres.Config{Conn: poolOf(t, db)})
	}
	return gormmysql.New(gormmysql.Config{Conn: poolOf(t, db)})
}

func balances(t *testing.T, db *gorm.DB) (all []int64) {
	t.Helper()
	require.NoError(t, db.Model(&wallet{}).Order("id").Pluck("balance", &all).Error)
	return all
}

// add reads and then writes, so it loses updates without a lock.
func add(id, amount int64) func(*gorm.DB) error {
	return func(tx *gorm.DB) error {
		var w wallet
		if err := tx.First(&w, id).Error; err != nil {
			return err
		}
		return tx.Model(&w).Update("balance", w.Balance+amount).Error
	}
}

func move(tx *gorm.DB) error { return errors.Join(add(1, -1)(tx), add(2, 1)(tx)) }

func undone(fn func(*gorm.DB) error) func(*gorm.DB) error {
	return func(tx *gorm.DB) error {
		if err := fn(tx); err != nil {
			return err
		}
		return errUndo
	}
}

// guard runs a function in a transaction of db.
type guard func(ctx context.Context, db *gorm.DB, fn func(*gorm.DB) error) error

// guards has each call of the package that takes a function.
var guards = map[string]guard{
	"WithTxLock": func(ctx context.Context, db *gorm.DB, fn func(*gorm.DB) error) error {
		return gormlock.WithTxLock(ctx, db, "a", fn)
	},
	"WithTxLocks": func(ctx context.Context, db *gorm.DB, fn func(*gorm.DB) error) error {
		return gormlock.WithTxLocks(ctx, db, []string{"b", "c"}, fn)
	},
	"WithFence": func(ctx context.Context, db *gorm.DB, fn func(*gorm.DB) error) error {
		return gormlock.WithFence(ctx, db, "d", 1, fn)
	},
	"WithFences": func(ctx context.Context, db *gorm.DB, fn func(*gorm.DB) error) error {
		return gormlock.WithFences(ctx, db, []string{"e", "f"}, []fencelock.Token{1, 1}, fn)
	},
}

func TestTheExampleRuns(t *testing.T) {
	server := testserver.SharedPostgres(t).NewDatabase(t)
	t.Setenv("DATABASE_URL", server.URL())
	require.Empty(t, testlock.Printed(t, Example))
	require.Empty(t, testlock.Logged(Example), "a second start finds the tables")
	require.Equal(t, []string{"100"}, server.Strings("SELECT total FROM invoices"))
}

func TestLocksAndFencesGuardTheFunction(t *testing.T) {
	onEachSetUp(t, func(t *testing.T, open opener) {
		ctx, db, names := t.Context(), open(), []string{"1", "2"}
		poolOf(t, db).SetMaxOpenConns(4) // nothing may need a second connection
		var jobs sync.WaitGroup
		for range 10 {
			jobs.Go(func() { assert.NoError(t, gormlock.WithTxLock(ctx, db, "1", add(1, 5))) })
			jobs.Go(func() { assert.NoError(t, gormlock.WithTxLocks(ctx, db, names, move)) })
		}
		jobs.Wait()
		require.ErrorIs(t, gormlock.WithTxLocks(ctx, db, names, undone(move)), errUndo)
		require.Panics(t, func() {
			_ = gormlock.WithTxLocks(ctx, db, names, func(tx *gorm.DB) error { panic(move(tx)) })
		})
		ending, cancel := context.WithCancel(ctx)
		require.ErrorIs(t, gormlock.WithTxLocks(ending, db, names, func(tx *gorm.DB) error {
			defer cancel()
			return move(tx)
		}), context.Canceled)
		require.Equal(t, []int64{140, 110}, balances(t, db))

		require.NoError(t, gormlock.WithFences(ctx, db, names, []fencelock.Token{5, 5}, move))
		require.ErrorIs(t, gormlock.WithFence(ctx, db, "2", 4, move), fencelock.ErrStale)
		duplicate := func(tx *gorm.DB) error { return tx.Create(&wallet{ID: 1}).Error }
		require.ErrorIs(t, gormlock.WithFence(ctx, db, "1", 6, duplicate), gorm.ErrDuplicatedKey)
		require.ErrorIs(t, gormlock.WithFence(ctx, db, "1", 5, move), fencelock.ErrStale)
		require.ErrorIs(t, gormlock.WithFence(ctx, db, "1", 7, add(9, 1)), gorm.ErrRecordNotFound)
		require.ErrorIs(t, gormlock.WithFence(ctx, db, "1", 6, move), fencelock.ErrStale)
		require.Equal(t, []int64{139, 111}, balances(t, db))
	})
}

// rowLocks has the strength that the package's comment advises for each database.
var rowLocks = map[string]string{"postgres": "NO KEY UPDATE", "mysql": "UPDATE"}

func TestTheAdvisedRowLockKeepsABulkUpdateOut(t *testing.T) {
	onEachSetUp(t, func(t *testing.T, open opener) {
		db := open()
		require.NoError(t, gormlock.WithTxLock(testlock.Long(t), db, "a", func(tx *gorm.DB) error {
			err := tx.Clauses(clause.Locking{Strength: rowLocks[db.Name()]}).First(&wallet{}, 1).Error
			var free []int64
			writer := clause.Locking{Strength: rowLocks[db.Name()], Options: "SKIP LOCKED"}
			require.NoError(t, db.Model(&wallet{}).Clauses(writer).Pluck("id", &free).Error)
			require.Equal(t, []int64{2}, free)
			return err
		}))
	})
}

// An open transaction has added a payment that refers to the wallet.
func TestTheAdvisedRowLockDoesNotWaitForAForeignKeyOnPostgres(t *testing.T) {
	db := open(t, "postgres", false)
	require.NoError(t, db.Exec("CREATE TABLE payments (wallet bigint REFERENCES wallets)").Error)
	payment := db.Begin()
	defer payment.Rollback()
	require.NoError(t, payment.Exec("INSERT INTO payments VALUES (1)").Error)
	require.NoError(t, gormlock.WithTxLock(testlock.Long(t), db, "a", func(tx *gorm.DB) error {
		var w wallet
		rowLock := clause.Locking{Strength: rowLocks["postgres"], Options: "NOWAIT"}
		if err := tx.Clauses(rowLock).First(&w, 1).Error; err != nil {
			return err
		}
		return tx.Model(&w).Update("balance", w.Balance+1).Error
	}))
}

func TestWithQueryFieldsAComputedFieldNeedsSelectOrOmit(t *testing.T) {
	type report struct {
		ID, Balance int64
		Doubled     int64 `gorm:"->;-:migration"`
	}
	plain := open(t, "postgres", false)
	require.NoError(t, plain.AutoMigrate(&report{}))
	require.NoError(t, plain.Create(&report{ID: 1, Balance: 2}).Error)
	require.NoError(t, plain.First(&report{}).Error)

	db := plain.Session(&gorm.Session{QueryFields: true})
	require.Error(t, db.First(&report{}).Error)
	require.NoError(t, db.Omit("Doubled").First(&report{}).Error)
	var r report
	require.NoError(t, db.Select("id, balance, 2 * balance AS doubled").First(&r).Error)
	require.EqualValues(t, 4, r.Doubled)
}
