package pgsql_test

import (
	"database/sql"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/testlock"
	"github.com/fencelock/fencelock/internal/testserver"
	"github.com/fencelock/fencelock/internal/testsql"
	"github.com/fencelock/fencelock/pg/pgsql"
)

func TestOpenLease(t *testing.T) {
	s := testserver.EmptyPostgres(t)
	db, err := sql.Open("pgx", s.URL())
	require.NoError(t, err)
	defer db.Close()
	require.NoError(t, pgsql.Migrate(testlock.Long(t), db))
	open := func(addr string, opts ...fencelock.Option) (testsql.Locker, error) {
		config, parseErr := pgx.ParseConfig(s.Via(addr))
		if parseErr != nil {
			return nil, parseErr
		}
		return pgsql.OpenLease(stdlib.GetConnector(*config), opts...)
	}
	testsql.RunOpenLease(t, s.Addr(), open)

	_, err = pgsql.OpenLease(nil)
	require.ErrorContains(t, err, "pgsql.OpenLease: the connector is nil")
	_, err = open(s.Addr(), pgsql.Schema(""))
	require.ErrorContains(t, err, "pgsql.OpenLease: option Schema")
}
