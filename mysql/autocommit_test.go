package mysql_test

import (
	"context"
	sqldriver "database/sql/driver"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/mysql"
)

// Without autocommit, the server would undo a grant as soon as its connection ends.
func TestOpenLeaseOutlastsANewDefaultOfAutocommit(t *testing.T) {
	t.Parallel()
	s := testserver.StartMySQL(t)
	migrate(t, s)
	rival := open(t, mysql.NewLease, dial(t, s.DSN(), params("autocommit=1")))
	for name, wrap := range map[string]func(sqldriver.Connector) sqldriver.Connector{
		"go-sql-driver":               func(c sqldriver.Connector) sqldriver.Connector { return c },
		"a driver that only prepares": func(c sqldriver.Connector) sqldriver.Connector { return preparingConnector{c} },
	} {
		s.Exec("SET GLOBAL autocommit = 1")
		proxy := testserver.NewProxy(t, s.Addr())
		l, err := mysql.OpenLease(wrap(connector(t, s.Via(proxy.Addr()))), fencelock.TTL(time.Hour))
		testlock.Open(t, l, err)
		cycle(t, l, name)

		s.Exec("SET GLOBAL autocommit = 0")
		proxy.Retarget(s.Addr()) // closes the connections
		lock := acquire(t, l, name)
		proxy.Retarget(s.Addr())
		_, err = rival.TryAcquire(long(t), name)
		require.ErrorIs(t, err, fencelock.ErrHeld, name)
		release(t, lock)
	}
}

func TestOpenLeaseUsesNoConnectionWhoseAutocommitItCouldNotSet(t *testing.T) {
	t.Parallel()
	sp := &spy{Connector: connector(t, database(t).DSN())}
	sp.set(func(c *spyConn, text string, send func() error) error {
		if !strings.HasPrefix(text, "SET autocommit") {
			t.Errorf("sent %s", text)
		}
		return refuse(c, text, send)
	})
	l, err := mysql.OpenLease(sp)
	testlock.Open(t, l, err)
	_, err = l.TryAcquire(long(t), "n")
	require.ErrorContains(t, err, "injected")
}

// preparingConnector hides the optional methods of its connections.
type preparingConnector struct{ sqldriver.Connector }

func (p preparingConnector) Connect(ctx context.Context) (sqldriver.Conn, error) {
	c, err := p.Connector.Connect(ctx)
	if err != nil {
		return nil, err
	}
	return struct{ sqldriver.Conn }{c}, nil
}
