package pgsql_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/pg"
	"github.com/fencelock/fencelock/pg/pgsql"
)

func TestALookSkipsHeldLeases(t *testing.T) {
	t.Parallel()
	ddl, err := pg.DDL()
	require.NoError(t, err)
	s := testserver.EmptyPostgres(t)
	s.ExecAsOwner(ddl)
	connector, err := newConnector(s.URL())
	require.NoError(t, err)
	open := func() fencelock.Locker {
		l, failure := pgsql.OpenLease(connector)
		return testlock.Open(t, l, failure)
	}
	testlock.SkipsHeld(t, open(), open(), "n")
}
