package sqldial_test

import (
	"context"
	"testing"
	"time"

	sqldriver "github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/mysql"
	"github.com/fencelock/fencelock/pg"
	"github.com/fencelock/fencelock/pg/pgsql"
	"github.com/fencelock/fencelock/sqldial"
)

func TestTheDialsOfOpenLeaseKeepTheirFullTime(t *testing.T) {
	postgres := func(t *testing.T, address string) *pgxpool.Config {
		config, err := pgxpool.ParseConfig("postgres://user@" + address + "/db?sslmode=disable")
		require.NoError(t, err)
		config.ConnConfig.DialFunc = sqldial.Dialer{}.DialContext
		return config
	}
	for name, open := range map[string]func(t *testing.T, address string) fencelock.Inspector{
		"pg": func(t *testing.T, address string) fencelock.Inspector {
			l, err := pg.OpenLease(postgres(t, address))
			return testlock.Open(t, l, err)
		},
		"pgsql": func(t *testing.T, address string) fencelock.Inspector {
			l, err := pgsql.OpenLease(stdlib.GetConnector(*postgres(t, address).ConnConfig))
			return testlock.Open(t, l, err)
		},
		"mysql": func(t *testing.T, address string) fencelock.Inspector {
			config := sqldriver.NewConfig()
			config.Net, config.Addr, config.DialFunc = "tcp", address, sqldial.Dialer{}.DialContext
			connector, err := sqldriver.NewConnector(config)
			require.NoError(t, err)
			l, err := mysql.OpenLease(connector)
			return testlock.Open(t, l, err)
		},
	} {
		t.Run(name, func(t *testing.T) {
			l, began := open(t, sqldial.CutOffPrimary(t)), time.Now()
			ctx, cancel := context.WithTimeout(t.Context(), 4*sqldial.ShortLimit)
			defer cancel()
			_, err := l.Status(ctx, "n")
			require.Error(t, err)
			require.Greater(t, time.Since(began), 3*sqldial.ShortLimit)
		})
	}
}
