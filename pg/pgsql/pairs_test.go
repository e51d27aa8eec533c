package pgsql_test

import (
	"database/sql"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testpairs"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/pg/pgsql"
)

func TestPairs(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	t.Parallel()
	s := testserver.EmptyPostgres(t)
	testpairs.Run(t, testpairs.Backend{
		Connect: func(g *testpairs.Gate) testpairs.Client {
			db, err := sql.Open("pgx", s.Via(g.Via(t, s.Addr())))
			require.NoError(t, err)
			t.Cleanup(func() { _ = db.Close() })
			require.NoError(t, pgsql.Migrate(testlock.Long(t), db))
			return testpairs.Client{New: func(opts ...fencelock.Option) (testpairs.Locker, error) { return pgsql.NewLease(db, opts...) }}
		},
		Ahead: testpairs.Minute,
	})
}
