package pgsql_test

import (
	"database/sql"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testpg"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/pg/pgsql"
)

func TestGroups(t *testing.T) {
	t.Parallel()
	testpg.RunGroups(t, func(t testing.TB, url string, opts ...fencelock.Option) fencelock.Locker {
		connector, err := newConnector(url)
		require.NoError(t, err)
		l, err := pgsql.OpenLease(connector, append(opts, pgsql.Schema("public"))...)
		return testlock.Open(t, l, err)
	})
}

// In both cases, a hook that we cannot see may choose a schema or a role for each caller.
func TestOnlyOpenLeaseWithASchemaSharesStatements(t *testing.T) {
	t.Parallel()
	server := testserver.EmptyPostgres(t)
	connector, err := newConnector(server.URL())
	require.NoError(t, err)
	db := sql.OpenDB(connector)
	t.Cleanup(func() { _ = db.Close() })
	db.SetMaxOpenConns(2)
	require.NoError(t, pgsql.Migrate(testlock.Long(t), db))

	onOwnPool, err := pgsql.OpenLease(connector, fencelock.TTL(time.Hour))
	testlock.Open(t, onOwnPool, err)
	withSchema, err := pgsql.NewLease(db, fencelock.TTL(time.Hour), pgsql.Schema("public"))
	testlock.Open(t, withSchema, err)
	var calls sync.WaitGroup
	for i := range 200 {
		calls.Go(func() {
			_, tryErr := []*pgsql.Locker{onOwnPool, withSchema}[i%2].TryAcquire(testlock.Long(t), fmt.Sprint(i))
			assert.NoError(t, tryErr)
		})
	}
	calls.Wait()
	require.Equal(t, []string{"200"}, server.Strings("SELECT count(DISTINCT xmin::text) FROM fencelock_locks"))
}
