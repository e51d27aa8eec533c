package pg_test

import (
	"context"
	"fmt"
	"io"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/pg"
)

var queryModes = []pgx.QueryExecMode{
	pgx.QueryExecModeCacheStatement, pgx.QueryExecModeCacheDescribe, pgx.QueryExecModeDescribeExec,
	pgx.QueryExecModeExec, pgx.QueryExecModeSimpleProtocol,
}

// transcript calls the methods of transactions, and records what they return.
type transcript struct {
	t     *testing.T
	lines []string
}

func (s *transcript) note(results ...any) { s.lines = append(s.lines, fmt.Sprintln(results...)) }

func (s *transcript) insert(tx pgx.Tx, n int) {
	s.note(tx.Exec(s.t.Context(), "INSERT INTO numbers VALUES ($1)", n))
}

func (s *transcript) nest(tx pgx.Tx) pgx.Tx {
	nested, err := tx.Begin(s.t.Context())
	require.NoError(s.t, err)
	require.Same(s.t, tx.Conn(), nested.Conn())
	return nested
}

// useAll calls each method that does not end tx.
func (s *transcript) useAll(tx pgx.Tx) {
	ctx := s.t.Context()
	s.insert(tx, 100)
	s.note(tx.CopyFrom(ctx, pgx.Identifier{"numbers"}, []string{"n"}, pgx.CopyFromRows([][]any{{101}, {102}})))

	var batch pgx.Batch
	batch.Queue("INSERT INTO numbers VALUES ($1)", 103)
	results := tx.SendBatch(ctx, &batch)
	s.note(results.Exec())
	s.note(results.Close(), results.Tx() == nil)

	rows, err := tx.Query(ctx, "SELECT n FROM numbers WHERE n > @least ORDER BY n", pgx.NamedArgs{"least": 0})
	s.note(err)
	s.note(pgx.CollectRows(rows, pgx.RowTo[int]))
	s.note(tx.QueryRow(ctx, "SELECT 1 WHERE false").Scan(nil))

	description, err := tx.Prepare(ctx, "", "SELECT 1")
	s.note(description == nil, err)
	s.useLargeObjects(tx.LargeObjects())
	nested, err := tx.Begin(ctx)
	s.note(nested == nil, err)
}

func (s *transcript) useLargeObjects(objects pgx.LargeObjects) {
	oid, err := objects.Create(s.t.Context(), 0)
	if s.note(err); err != nil {
		return
	}
	object, err := objects.Open(s.t.Context(), oid, pgx.LargeObjectModeRead|pgx.LargeObjectModeWrite)
	require.NoError(s.t, err)
	s.note(object.Write([]byte("large")))
	s.note(object.Seek(1, io.SeekStart))
	s.note(io.ReadAll(object))
	s.note(object.Close(), objects.Unlink(s.t.Context(), oid))
}

// txStates leave a transaction in some state. The table refuses a negative number at once, and a
// duplicate at the commit.
var txStates = map[string]func(context.Context, *transcript, pgx.Tx){
	"used":      func(_ context.Context, s *transcript, tx pgx.Tx) { s.useAll(tx) },
	"failed":    func(_ context.Context, s *transcript, tx pgx.Tx) { s.insert(tx, -1); s.useAll(tx) },
	"duplicate": func(_ context.Context, s *transcript, tx pgx.Tx) { s.insert(tx, 2); s.insert(tx, 2) },
	"closed":    func(ctx context.Context, s *transcript, tx pgx.Tx) { s.note(tx.Conn().Close(ctx)) },
	"busy":      func(ctx context.Context, _ *transcript, tx pgx.Tx) { _, _ = tx.Query(ctx, "SELECT 1") },
	"recovered": func(ctx context.Context, s *transcript, tx pgx.Tx) {
		nested := s.nest(tx)
		s.insert(nested, -1)
		objects := tx.LargeObjects()
		s.note(nested.Rollback(ctx))
		s.useLargeObjects(objects)
	},
	"large objects beside open rows": func(ctx context.Context, s *transcript, tx pgx.Tx) {
		rows, _ := tx.Query(ctx, "SELECT 1")
		objects := tx.LargeObjects()
		s.note(pgx.CollectRows(rows, pgx.RowTo[int]))
		s.useLargeObjects(objects)
	},
	"nested out of order": func(ctx context.Context, s *transcript, tx pgx.Tx) {
		outer := s.nest(tx)
		s.insert(outer, 2)
		inner := s.nest(outer)
		s.note(outer.Rollback(ctx))
		s.insert(inner, 3)
		s.note(inner.Commit(ctx))
	},
}

func cancelledBefore(end func(pgx.Tx, context.Context) error) func(pgx.Tx, context.Context) error {
	return func(tx pgx.Tx, ctx context.Context) error {
		ctx, cancel := context.WithCancel(ctx)
		cancel()
		return end(tx, ctx)
	}
}

func TestFencedTxBehavesAsThatOfPgx(t *testing.T) {
	t.Parallel()
	db := database(t)
	_, err := connect(t, db.URL()).Exec(long(t), "CREATE TABLE numbers (n int CHECK (n > 0) UNIQUE INITIALLY DEFERRED)")
	require.NoError(t, err)
	modes := queryModes[:1]
	ends := map[string]func(pgx.Tx, context.Context) error{"Commit": pgx.Tx.Commit, "Rollback": pgx.Tx.Rollback}
	if !testing.Short() {
		modes = queryModes
		ends["cancelled Commit"], ends["cancelled Rollback"] = cancelledBefore(pgx.Tx.Commit), cancelledBefore(pgx.Tx.Rollback)
	}
	for _, mode := range modes {
		pool := connect(t, db.URL(), execMode(mode))
		for state, reach := range txStates {
			if testing.Short() && (state == "closed" || state == "busy") {
				continue // each run costs a connection
			}
			for ending, end := range ends {
				calls := func(s *transcript, tx pgx.Tx) {
					ctx := s.t.Context()
					s.insert(tx, 1)
					leftOpen := s.nest(tx)
					reach(ctx, s, tx)
					s.note(end(tx, ctx), tx.Conn().IsClosed())
					s.useAll(tx)
					s.insert(leftOpen, 4)
					s.note(tx.Commit(ctx), tx.Rollback(ctx))
				}
				t.Run(fmt.Sprint(mode, "/", state, "/", ending), func(t *testing.T) {
					compareWithPgx(t, pool, calls)
					compareWithPgx(t, pool, func(s *transcript, tx pgx.Tx) { calls(s, s.nest(tx)) })
				})
			}
		}
	}
}

// compareWithPgx makes the same calls in pgx.BeginFunc and in WithFence. Their results, what has
// been committed, and the results of later calls must be equal.
func compareWithPgx(t *testing.T, pool *pgxpool.Pool, calls func(*transcript, pgx.Tx)) {
	ctx := long(t)
	record := func(run func(func(pgx.Tx) error) error) []string {
		s := &transcript{t: t}
		var kept pgx.Tx
		_ = run(func(tx pgx.Tx) error { // WithFence has errors of its own
			kept = tx
			require.NoError(t, tx.Conn().DeallocateAll(ctx)) // the text of an error depends on the caches
			calls(s, tx)
			return nil
		})
		require.NotNil(t, kept)
		s.useAll(kept)
		rows, _ := pool.Query(ctx, "WITH d AS (DELETE FROM numbers RETURNING n) SELECT n FROM d ORDER BY n")
		s.note(pgx.CollectRows(rows, pgx.RowTo[int]))
		return s.lines
	}
	require.Equal(t,
		record(func(fn func(pgx.Tx) error) error {
			return pool.AcquireFunc(ctx, func(c *pgxpool.Conn) error { return pgx.BeginFunc(ctx, c.Conn(), fn) })
		}),
		record(func(fn func(pgx.Tx) error) error { return pg.WithFence(ctx, pool, "x", 1, fn) }))
}

func TestFencedTxKeepsLargeObjectsUntilTheOuterTransactionEnds(t *testing.T) {
	t.Parallel()
	ctx, pool := long(t), connect(t, database(t).URL())
	for _, result := range []error{nil, io.EOF} {
		var objects pgx.LargeObjects
		require.Equal(t, result, pg.WithFence(ctx, pool, "x", 1, func(tx pgx.Tx) error {
			require.NoError(t, pgx.BeginFunc(ctx, tx, func(nested pgx.Tx) error {
				objects = nested.LargeObjects()
				return nil
			}))
			oid, err := objects.Create(ctx, 0)
			require.NoError(t, err)
			again := tx.LargeObjects()
			require.NoError(t, again.Unlink(ctx, oid))
			return result
		}))
		_, err := objects.Create(ctx, 0)
		require.ErrorIs(t, err, pgx.ErrTxClosed, "the connection is back in the pool")
	}
}

func TestFencedTxReportsTheCommitOfABatch(t *testing.T) {
	t.Parallel()
	ctx := long(t)
	err := pg.WithFence(ctx, connect(t, database(t).URL()), "x", 1, func(tx pgx.Tx) error {
		var batch pgx.Batch
		batch.BeginTx(pgx.TxOptions{})
		results := tx.SendBatch(ctx, &batch)
		require.NoError(t, results.Close())
		return results.Tx().Commit(ctx)
	})
	require.ErrorContains(t, err, "has ended the transaction")
}
