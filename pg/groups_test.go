package pg_test

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testpg"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/locktest"
	"github.com/fencelock/fencelock/pg"
)

func poolOfTwo(c *pgxpool.Config) { c.MaxConns = 2 }

func TestGroups(t *testing.T) {
	t.Parallel()
	testpg.RunGroups(t, func(t testing.TB, url string, opts ...fencelock.Option) fencelock.Locker {
		return open(t, connect(t, url, poolOfTwo), opts...)
	})
}

// groupTracer counts the grants that have shared a statement.
type groupTracer struct {
	pgx.QueryTracer
	groups *atomic.Int64
}

func (g groupTracer) TraceQueryStart(ctx context.Context, c *pgx.Conn, q pgx.TraceQueryStartData) context.Context {
	if strings.Contains(q.SQL, "ttl, more, holder") {
		g.groups.Add(1)
	}
	return g.QueryTracer.TraceQueryStart(ctx, c, q)
}

func TestConformanceLeaseInGroups(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	server := testserver.StartPostgres(t, "max_connections=400").KeepConnection(t)
	migrate(t, server)
	var commands, groups atomic.Int64
	t.Cleanup(func() { require.Positive(t, groups.Load(), "groups have formed") })
	counted := func(c *pgxpool.Config) { c.ConnConfig.Tracer = groupTracer{tracer{&commands}, &groups} }
	lease := func(t testing.TB, url string, opts []fencelock.Option, more ...func(*pgxpool.Config)) locktest.Locker {
		l, err := pg.NewLease(connect(t, url, append(more, poolOfTwo, counted)...), opts...)
		require.NoError(t, err)
		return l
	}
	b := suite(server, "lease", server.Addr(), server.URL())
	b.Commands = func(testing.TB) int { return int(commands.Load()) }
	b.New = func(t testing.TB, opts ...fencelock.Option) locktest.Locker { return lease(t, server.URL(), opts) }
	b.Via = func(t testing.TB, opts ...fencelock.Option) (locktest.Locker, locktest.Link) {
		p := testserver.NewProxy(t, server.Addr())
		l := lease(t, server.Via(p.Addr()), opts, func(c *pgxpool.Config) {
			c.ConnConfig.ConnectTimeout = 5 * time.Second // a swallowed login keeps its place in the pool
		})
		t.Cleanup(p.Cut)
		return l, testserver.Link{Proxy: p}
	}
	locktest.Run(t, b)
}
