package pg_test

import (
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/pg"
	"github.com/fencelock/fencelock/pg/pgsql"
)

func TestFleet(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	const running = "SELECT pid FROM pg_stat_activity WHERE usename = 'fencelock' AND state = 'active'"
	lease := func(_ *testing.T, p *pgxpool.Pool) (testlock.Member, error) { return pg.NewLease(p) }
	advisory := func(_ *testing.T, p *pgxpool.Pool) (testlock.Member, error) { return pg.NewAdvisory(p) }
	row := func(_ *testing.T, p *pgxpool.Pool) (testlock.Member, error) { return pg.NewRow(p) }
	sqlLease := func(t *testing.T, p *pgxpool.Pool) (testlock.Member, error) {
		db := stdlib.OpenDB(*p.Config().ConnConfig)
		t.Cleanup(func() { _ = db.Close() })
		return pgsql.NewLease(db)
	}
	for _, c := range []struct {
		name   string
		create func(*testing.T, *pgxpool.Pool) (testlock.Member, error)
		pooler bool
	}{
		{"lease", lease, false}, {"lease behind PgBouncer", lease, true},
		{"pgsql", sqlLease, false}, {"pgsql behind PgBouncer", sqlLease, true},
		{"advisory", advisory, false}, {"row", row, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := testserver.StartPostgres(t, "max_connections=1000", "fsync=on")
			migrate(t, s)
			var requests atomic.Int64
			url, settings := s.URL(), []func(*pgxpool.Config){traced(&requests)}
			if c.pooler {
				url = testserver.PgBouncer(t, s, "max_client_conn=1000").URL()
				settings = append(settings, noCancel, execMode(pgx.QueryExecModeExec))
			}
			testlock.Fleet{
				Open: func(t *testing.T) testlock.Member {
					l, err := c.create(t, connect(t, url, settings...))
					return testlock.Open(t, l, err)
				},
				Requests: func() int { return int(requests.Load()) },
				PerGrant: 400,
				Running:  func() int { return len(s.Strings(running)) },
			}.Run(t)
		})
	}
}
