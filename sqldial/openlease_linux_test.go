package sqldial

import (
	"context"
	"net"
	"testing"
	"time"
	"weak"

	sqldriver "github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/mysql"
	"github.com/fencelock/fencelock/pg"
	"github.com/fencelock/fencelock/pg/pgsql"
)

// cutOffPrimary returns an address that answers no dial. The dialer knows that it is silent, and
// takes a connection to a read replica for its successor.
func cutOffPrimary(t *testing.T) (address string) {
	// Linux drops each SYN while the accept queue is full. A socket filter may need root.
	listener, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	require.NoError(t, err)
	t.Cleanup(func() { _ = listener.Close() })
	socket, err := listener.SyscallConn()
	require.NoError(t, err)
	require.NoError(t, socket.Control(func(fd uintptr) { require.NoError(t, unix.Listen(int(fd), 0)) }))
	queued, err := net.Dial("tcp", listener.Addr().String())
	require.NoError(t, err)
	t.Cleanup(func() { _ = queued.Close() })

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
