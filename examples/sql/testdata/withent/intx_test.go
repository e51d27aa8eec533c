package withent

import (
	"context"
	"database/sql"
	"errors"
	"testing"

	"entgo.io/ent/dialect"
	entsql "entgo.io/ent/dialect/sql"
	_ "github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/examples/sql/testdata/withent/ent"
	"github.com/fencelock/fencelock/examples/sql/testdata/withent/ent/hook"
	"github.com/fencelock/fencelock/examples/sql/testdata/withent/ent/invoice"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/mysql"
	"github.com/fencelock/fencelock/pg/pgsql"
)

// shop is a database with the invoices "ours/1" and "theirs/1" of two tenants, each with 100.
type shop struct {
	driver *entsql.Driver
	locked func(func(*sql.Tx) error) error // calls WithTxLock
}

func onEachServer(t *testing.T, test func(*testing.T, shop)) {
	fillAndTest := func(t *testing.T, s shop) {
		require.NoError(t, s.client().Schema.Create(t.Context()))
		require.NoError(t, setTotal(t.Context(), s.client(), "ours/1", 100))
		require.NoError(t, setTotal(t.Context(), s.client(), "theirs/1", 100))
		test(t, s)
	}
	t.Run("postgres", func(t *testing.T) {
		db, _ := open(t)
		fillAndTest(t, shop{entsql.OpenDB(dialect.Postgres, db), func(fn func(*sql.Tx) error) error {
			return pgsql.WithTxLock(t.Context(), db, "a", fn)
		}})
	})
	t.Run("mysql", func(t *testing.T) {
		db, err := sql.Open("mysql", testserver.SharedMySQL(t).NewDatabase(t).DSN())
		require.NoError(t, err)
		t.Cleanup(func() { db.Close() })
		require.NoError(t, mysql.Migrate(t.Context(), db))
		fillAndTest(t, shop{entsql.OpenDB(dialect.MySQL, db), func(fn func(*sql.Tx) error) error {
			return mysql.WithTxLock(t.Context(), db, "a", fn)
		}})
	})
}

func (s shop) client() *ent.Client { return ent.NewClient(ent.Driver(s.driver)) }

func (s shop) totals(t *testing.T) []int {
	return s.client().Invoice.Query().Order(invoice.ByID()).Select(invoice.FieldTotal).IntsX(t.Context())
}

func clearInvoices(client *ent.Client) error {
	return client.Invoice.Update().SetTotal(0).Exec(context.Background())
}

// beforeEachWrite returns a hook that calls fn.
func beforeEachWrite(fn func(*ent.InvoiceMutation)) ent.Hook {
	return func(next ent.Mutator) ent.Mutator {
		return hook.InvoiceFunc(func(ctx context.Context, m *ent.InvoiceMutation) (ent.Value, error) {
			fn(m)
			return next.Mutate(ctx, m)
		})
	}
}

func TestAClientOfOneTenantStaysLimitedToIt(t *testing.T) {
	onEachServer(t, func(t *testing.T, s shop) {
		client, ours := s.client(), invoice.IDEQ("ours/1")
		client.Use(beforeEachWrite(func(m *ent.InvoiceMutation) { m.Where(ours) }))
		client.Intercept(ent.TraverseFunc(func(_ context.Context, q ent.Query) error {
			q.(*ent.InvoiceQuery).Where(ours)
			return nil
		}))
		var seen []string
		require.NoError(t, s.locked(client.InTx(func(tx *ent.Client) error {
			seen = tx.Invoice.Query().IDsX(t.Context())
			return clearInvoices(tx)
		})))
		require.Equal(t, []int{0, 100}, s.totals(t))
		require.Equal(t, []string{"ours/1"}, seen)
	})
}

func TestTheClientIsLikeThatOfATransactionOfEnt(t *testing.T) {
	onEachServer(t, func(t *testing.T, s shop) {
		ctx, undo := t.Context(), errors.New("undo it")
		logging := ent.NewClient(ent.Driver(s.driver), ent.Debug(), ent.Log(t.Log))
		var v *ent.Invoice
		require.ErrorIs(t, s.locked(logging.InTx(func(tx *ent.Client) error {
			_, err := tx.Tx(ctx)
			require.ErrorIs(t, err, ent.ErrTxStarted)
			require.NoError(t, tx.Close())
			v = tx.Invoice.UpdateOneID("ours/1").SetTotal(1).SaveX(ctx)
			return undo
		})), undo)
		require.Equal(t, []int{100, 100}, s.totals(t))
		require.NoError(t, v.Unwrap().Update().SetTotal(2).Exec(ctx))
		require.Equal(t, []int{2, 100}, s.totals(t))
	})
}

func TestAClientInATransactionIsRefused(t *testing.T) {
	onEachServer(t, func(t *testing.T, s shop) {
		outer, err := s.client().Tx(t.Context())
		require.NoError(t, err)
		err = s.locked(outer.Client().InTx(clearInvoices))
		require.NoError(t, outer.Rollback())
		require.Equal(t, []int{100, 100}, s.totals(t), "the write has survived the rollback")
		require.ErrorContains(t, err, "is in a transaction")
	})
}

// ownDriver stands for a driver that does something for each statement or transaction.
type ownDriver struct{ dialect.Driver }

func TestADriverThatWouldBeBypassedIsRefused(t *testing.T) {
	onEachServer(t, func(t *testing.T, s shop) {
		client := ent.NewClient(ent.Driver(ownDriver{s.driver}))
		require.ErrorContains(t, s.locked(client.InTx(clearInvoices)), "ownDriver")
		require.ErrorContains(t, s.locked(client.Debug().InTx(clearInvoices)), "ownDriver")
		require.Equal(t, []int{100, 100}, s.totals(t))
	})
}

func TestAHookThatWaitsForTheEndOfTheTransactionIsRefused(t *testing.T) {
	onEachServer(t, func(t *testing.T, s shop) {
		for _, register := range []func(*ent.Tx){
			func(tx *ent.Tx) { tx.OnCommit(func(next ent.Committer) ent.Committer { return next }) },
			func(tx *ent.Tx) { tx.OnRollback(func(next ent.Rollbacker) ent.Rollbacker { return next }) },
		} {
			client := s.client()
			client.Use(beforeEachWrite(func(m *ent.InvoiceMutation) {
				if tx, err := m.Tx(); err == nil {
					register(tx)
				}
			}))
			require.ErrorContains(t, s.locked(client.InTx(clearInvoices)), "OnCommit or OnRollback")
		}
		require.Equal(t, []int{100, 100}, s.totals(t))
	})
}
