package pg

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/pgstore"
)

// Without its tombstone, a late statement of the attempt would take the lock for a TTL.
func TestPruneKeepsANewTombstoneOfAnOldName(t *testing.T) {
	t.Parallel()
	d, server := driven(t)
	server.Exec("INSERT INTO fencelock_locks (key, name) VALUES ($1, 'k')", pgstore.Key("k"))
	late := request("k", time.Hour)
	require.NoError(t, d.Undo(soon(t), late))
	require.NoError(t, second(Prune(soon(t), d.db.pool)))
	require.ErrorIs(t, second(d.Try(soon(t), late)), fencelock.ErrLost)
}

// The snapshot of the statement still shows the row, so it neither updates nor inserts one.
func TestALeaseIsGrantedIfItsRowIsPrunedDuringTheStatement(t *testing.T) {
	t.Parallel()
	d, server := driven(t)
	server.Exec("INSERT INTO fencelock_locks (key, name) VALUES ($1, 'k')", pgstore.Key("k"))
	pruning, err := d.db.pool.Begin(soon(t))
	require.NoError(t, err)
	defer func() { _ = pruning.Rollback(soon(t)) }()
	require.NoError(t, second(pruning.Exec(soon(t), "DELETE FROM fencelock_locks")))

	tried := make(chan error, 1)
	go func() { tried <- second(d.Try(t.Context(), request("k", time.Hour))) }()
	blocked(t, server, 1)
	require.NoError(t, pruning.Commit(soon(t)))
	require.NoError(t, <-tried)
	require.ErrorIs(t, second(d.Try(soon(t), request("k", time.Hour))), fencelock.ErrHeld)
}

// Another program locks the row without a counter, so the row looks unused.
func TestPruneDoesNotWaitForTheHolderOfARow(t *testing.T) {
	t.Parallel()
	d, server := driven(t)
	server.Exec("INSERT INTO fencelock_rows (key, name) VALUES ($1, 'k')", pgstore.Key("k"))
	holder, err := d.db.pool.Begin(soon(t))
	require.NoError(t, err)
	defer func() { _ = holder.Rollback(soon(t)) }()
	require.NoError(t, second(holder.Exec(soon(t), "SELECT FROM fencelock_rows FOR UPDATE")))

	require.NoError(t, second(Prune(soon(t), d.db.pool)))
	require.Equal(t, []string{"k"}, server.Strings("SELECT name FROM fencelock_rows"))
}

// tracedQueries records the queries of a pool that only one goroutine uses.
type tracedQueries []pgx.TraceQueryStartData

func (q *tracedQueries) TraceQueryStart(
	ctx context.Context, _ *pgx.Conn, query pgx.TraceQueryStartData,
) context.Context {
	*q = append(*q, query)
	return ctx
}

func (*tracedQueries) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}

// Once the estimate exceeds jit_above_cost, the server compiles the statement for each page, which
// takes many times as long as running it.
func TestPruningAPageOfAHugeTableLooksCheapToThePlanner(t *testing.T) {
	t.Parallel()
	var queries tracedQueries
	d, server := driven(t, func(c *pgxpool.Config) { c.ConnConfig.Tracer = &queries })
	queries = nil
	require.NoError(t, second(Prune(soon(t), d.db.pool)))
	pages := slices.DeleteFunc(slices.Clone(queries), func(q pgx.TraceQueryStartData) bool {
		return !strings.Contains(q.SQL, "SKIP LOCKED")
	})
	require.Len(t, pages, 2, "one of the counters, and one of the rows of NewRow")

	server.Exec(`INSERT INTO fencelock_locks (key, name)
		SELECT sha256(i::text::bytea), 'n' FROM generate_series(1, 20000) i;
		INSERT INTO fencelock_rows SELECT key, name FROM fencelock_locks; ANALYZE`)
	// The planner trusts these statistics, so the tables need not really be that large.
	server.Exec("UPDATE pg_class SET reltuples = 1e8 WHERE relname LIKE 'fencelock%'")
	for _, page := range pages {
		var plans []struct {
			Plan struct {
				Cost float64 `json:"Total Cost"`
			}
		}
		row := d.db.pool.QueryRow(soon(t), "EXPLAIN (FORMAT JSON) "+page.SQL, page.Args...)
		require.NoError(t, row.Scan(&plans))
		require.Less(t, plans[0].Plan.Cost, 10_000.0, "a tenth of the default of jit_above_cost")
	}
}
