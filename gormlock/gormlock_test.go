package gormlock_test

import (
	"context"
	"database/sql"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
	gormmysql "gorm.io/driver/mysql"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"
	"gorm.io/gorm/logger"
	"gorm.io/plugin/dbresolver"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/gormlock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/mysql"
	"github.com/fencelock/fencelock/pg/pgsql"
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

func TestTheExampleRuns(t *testing.T) {
	server := testserver.SharedPostgres(t).NewDatabase(t)
	t.Setenv("DATABASE_URL", server.URL())
	require.Empty(t, testlock.Logged(Example))
	require.Empty(t, server.Strings("SELECT id FROM invoices"))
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

func TestHooksSavepointsAndSessionsStayInTheTransaction(t *testing.T) {
	onEachSetUp(t, func(t *testing.T, open opener) {
		ctx, db := t.Context(), open()
		work := func(tx *gorm.DB) error {
			require.Equal(t, ctx, tx.Statement.Context)
			require.ErrorIs(t, tx.Transaction(undone(add(1, 50))), errUndo)
			require.Error(t, tx.Connection(add(1, 50)), "that would be outside the transaction")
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

func TestTheConditionsOfTheHandleApply(t *testing.T) {
	onEachSetUp(t, func(t *testing.T, open opener) {
		db := open()
		ofTenant := func(db *gorm.DB) *gorm.DB { return db.Where("tenant = 2") }
		for _, scoped := range []*gorm.DB{ofTenant(db), db.Scopes(ofTenant).WithContext(t.Context())} {
			require.NoError(t, gormlock.WithTxLock(t.Context(), scoped, "n", func(tx *gorm.DB) error {
				require.ErrorIs(t, add(1, 1)(tx), gorm.ErrRecordNotFound)
				return add(2, 1)(tx)
			}))
			require.Len(t, balances(t, scoped), 1, "the handle is not bound to the transaction")
		}
		fresh := ofTenant(db).Session(&gorm.Session{NewDB: true})
		require.NoError(t, gormlock.WithTxLock(t.Context(), fresh, "n", add(1, 1)))
		require.Equal(t, []int64{101, 102}, balances(t, db))
	})
}

func TestTheFunctionCannotEndTheTransaction(t *testing.T) {
	onEachSetUp(t, func(t *testing.T, open opener) {
		db := open()
		for _, end := range []func(*gorm.DB){
			func(tx *gorm.DB) { tx.Begin().Commit() },
			func(tx *gorm.DB) { tx.Rollback() },
			func(tx *gorm.DB) { tx.Session(&gorm.Session{PrepareStmt: true}).Commit() },
		} {
			require.ErrorContains(t, gormlock.WithTxLock(t.Context(), db, "n", func(tx *gorm.DB) error {
				defer end(tx)
				return add(1, -1)(tx)
			}), "has called Commit or Rollback")
		}
		require.Error(t, gormlock.WithTxLock(t.Context(), db, "n", func(tx *gorm.DB) error {
			defer tx.RollbackTo("missing")
			return add(1, -1)(tx)
		}))
		require.Equal(t, []int64{100, 100}, balances(t, db))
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
			db.Clauses(dbresolver.Read), withTwo.Clauses(dbresolver.Write), withTwo.Clauses(dbresolver.Write),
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
		require.ErrorContains(t, db.Transaction(call), "is a transaction")
		require.ErrorContains(t, gormlock.WithTxLock(ctx, db, "n", call), "is a transaction")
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
