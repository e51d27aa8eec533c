package sqldial

import (
	"context"
	"net"
	"syscall"
	"testing"
	"time"
	"weak"

	sqldriver "github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/testlock"
	"github.com/fencelock/fencelock/mysql"
	"github.com/fencelock/fencelock/pg"
	"github.com/fencelock/fencelock/pg/pgsql"
)

// cutOffPrimary returns an address that drops all packets. The dialer knows that it is silent, and
// takes a connection to a read replica for its successor.
func cutOffPrimary(t *testing.T) (address string) {
	config := net.ListenConfig{Control: func(_, _ string, socket syscall.RawConn) error {
		dropAll := unix.SockFprog{Len: 1, Filter: &unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K}}
		return socket.Control(func(fd uintptr) {
			require.NoError(t, unix.SetsockoptSockFprog(int(fd), unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &dropAll))
		})
	}}
	config.SetMultipathTCP(false) // it would refuse the filter
	listener, err := config.Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	t.Cleanup(func() { _ = listener.Close() })

	address, replica := listener.Addr().String(), openConn(t)
	silent.note(address, nil, handshakeLimit)
	silent.mu.Lock()
	silent.all[address] = silence{time.Now(), weak.Make(replica), time.Now().Add(-2 * loginTime)}
	silent.mu.Unlock()
	require.Equal(t, shortLimit, silent.limit(address))
	return address
}

func TestTheDialsOfOpenLeaseKeepTheirFullTime(t *testing.T) {
	postgres := func(t *testing.T, address string) *pgxpool.Config {
		config, err := pgxpool.ParseConfig("postgres://user@" + address + "/db?sslmode=disable")
		require.NoError(t, err)
		config.ConnConfig.DialFunc = Dialer{}.DialContext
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
			config.Net, config.Addr, config.DialFunc = "tcp", address, Dialer{}.DialContext
			connector, err := sqldriver.NewConnector(config)
			require.NoError(t, err)
			l, err := mysql.OpenLease(connector)
			return testlock.Open(t, l, err)
		},
	} {
		t.Run(name, func(t *testing.T) {
			l, began := open(t, cutOffPrimary(t)), time.Now()
			ctx, cancel := context.WithTimeout(t.Context(), 4*shortLimit)
			defer cancel()
			_, err := l.Status(ctx, "n")
			require.Error(t, err)
			require.Greater(t, time.Since(began), 3*shortLimit)
		})
	}
}
