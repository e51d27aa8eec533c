package pgsql_test

import (
	"database/sql"
	sqldriver "database/sql/driver"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/test/testpg"
	"github.com/fencelock/fencelock/pg"
	"github.com/fencelock/fencelock/pg/pgsql"
)

func newConnector(url string) (sqldriver.Connector, error) {
	config, err := pgx.ParseConfig(url)
	if err != nil {
		return nil, err
	}
	return stdlib.GetConnector(*config), nil
}

func TestOpenLease(t *testing.T) {
	t.Parallel()
	testpg.RunOpenLease(t, newConnector)
}

func TestOpenLeaseKeepsItsLocksUnderLoad(t *testing.T) { testpg.RunOpenLeaseUnderLoad(t, newConnector) }

func TestOpenLeaseConformance(t *testing.T) { driver.RunOpenLeaseConformance(t, newConnector) }

func TestOpenLeaseRefusesWrongArguments(t *testing.T) {
	_, err := pgsql.OpenLease(nil)
	require.ErrorContains(t, err, "pgsql.OpenLease: the connector is nil")
	connector, err := newConnector("postgres://localhost/unused")
	require.NoError(t, err)
	_, err = pgsql.OpenLease(connector, pgsql.Schema(""))
	require.ErrorContains(t, err, "pgsql.OpenLease: option Schema")
}

func TestOnlyOpenLeaseTakesPoolSize(t *testing.T) {
	unused, err := newConnector("postgres://127.0.0.1:1/unused")
	require.NoError(t, err)
	db, size := sql.OpenDB(unused), pgsql.PoolSize(8)
	defer db.Close()
	_, err = pgsql.OpenLease(unused, pgsql.PoolSize(3))
	require.ErrorContains(t, err, "pgsql.OpenLease: option PoolSize(3) must be from 4 to")
	l, err := pgsql.OpenLease(unused, pg.PoolSize(8))
	require.NoError(t, err)
	require.NoError(t, l.Close(t.Context()))

	const refusal = "option pg.PoolSize is not allowed here: it is for pg.OpenLease"
	_, err = pgsql.NewLease(db, size)
	require.ErrorContains(t, err, refusal)
	require.ErrorContains(t, pgsql.Migrate(t.Context(), db, size), refusal)
	require.ErrorContains(t, pgsql.WithFence(t.Context(), db, "n", 1, func(*sql.Tx) error { return nil }, size), refusal)
}
