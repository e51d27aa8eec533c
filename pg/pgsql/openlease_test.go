package pgsql_test

import (
	sqldriver "database/sql/driver"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/testpg"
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
