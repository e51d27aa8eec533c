package withent

import (
	"context"
	"crypto/rand"
	"database/sql"
	"sync"
	"testing"

	"entgo.io/ent/dialect"
	entsql "entgo.io/ent/dialect/sql"
	_ "github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/examples/internal/recipetest"
	"github.com/fencelock/fencelock/examples/sql/testdata/withent/ent"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/pg/pgsql"
)

func TestMain(m *testing.M) { testserver.Main(m) }

func open(t *testing.T) (db *sql.DB, unfenced *ent.Client) {
	db, err := sql.Open("pgx", testserver.SharedPostgres(t).NewDatabase(t).URL())
	require.NoError(t, err)
	t.Cleanup(func() { db.Close() })
	require.NoError(t, pgsql.Migrate(t.Context(), db))
	unfenced = ent.NewClient(ent.Driver(entsql.OpenDB(dialect.Postgres, db)))
	require.NoError(t, unfenced.Schema.Create(t.Context()))
	return db, unfenced
}

func withEnt(ctx context.Context, db *sql.DB, name string, token fencelock.Token, fn func(*ent.Client) error) error {
	client := ent.NewClient(ent.Driver(entsql.OpenDB(dialect.Postgres, db)))
	return pgsql.WithFence(ctx, db, name, token, client.InTx(fn))
}

func total(ctx context.Context, client *ent.Client, id string) (int64, error) {
	v, err := client.Invoice.Get(ctx, id)
	if err != nil {
		return 0, ent.MaskNotFound(err)
	}
	return v.Total, nil
}

func setTotal(ctx context.Context, client *ent.Client, id string, n int64) error {
	err := client.Invoice.UpdateOneID(id).SetTotal(n).Exec(ctx)
	if ent.IsNotFound(err) {
		return client.Invoice.Create().SetID(id).SetTotal(n).Exec(ctx)
	}
	return err
}

func TestEntSurvivesAPausedHolder(t *testing.T) {
	ctx := t.Context()
	db, unfenced := open(t)
	require.NoError(t, recipetest.Recipe{
		Creates: true,
		Insert:  func(ctx context.Context, id string, n int64) error { return setTotal(ctx, unfenced, id, n) },
		Select:  func(ctx context.Context, id string) (int64, error) { return total(ctx, unfenced, id) },
		Steps: []recipetest.Step{
			func(h *recipetest.Holder) error {
				return withEnt(ctx, db, h.ID, h.Token, func(client *ent.Client) (err error) {
					h.Read, err = total(ctx, client, h.ID)
					return err
				})
			},
			func(h *recipetest.Holder) error {
				return withEnt(ctx, db, h.ID, h.Token, func(client *ent.Client) error { return setTotal(ctx, client, h.ID, h.Sum()) })
			},
		},
	}.Check(ctx))
}

func TestConcurrentJobsLoseNoUpdate(t *testing.T) {
	ctx := t.Context()
	db, client := open(t)
	db.SetMaxOpenConns(4) // nothing may need a second connection
	require.NoError(t, setTotal(ctx, client, "a", 0))
	var jobs sync.WaitGroup
	for range 20 {
		jobs.Go(func() { assert.NoError(t, addWithEnt(ctx, db, client, "a", 1)) })
	}
	jobs.Wait()
	require.EqualValues(t, 20, client.Invoice.GetX(ctx, "a").Total)
}

func TestEntSurvivesFaults(t *testing.T) {
	recipetest.CheckFaults(t, func(t *testing.T) recipetest.Wrapper {
		db, unfenced := open(t)
		return recipetest.InTxLock(t, db, func(ctx context.Context, work recipetest.Work) func(*sql.Tx) error {
			return unfenced.InTx(func(client *ent.Client) error {
				require.NoError(t, setTotal(ctx, client, rand.Text(), 1))
				return work(ctx)
			})
		})
	})
}
