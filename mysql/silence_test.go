package mysql_test

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	driver "github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/mysql"
)

// silentAfter runs call, which falls silent after its nth statement, and meanwhile others. It
// reports whether there was such a statement.
func silentAfter(t *testing.T, sp *spy, n int64, call, others func()) (reached bool) {
	var sent atomic.Int64
	sp.set(func(_ *spyConn, text string, send func() error) error {
		err := send()
		if sent.Add(1) == n {
			t.Logf("silent after %.60q", text)
			others()
		}
		return err
	})
	call()
	return sent.Load() >= n
}

// Migrate holds nothing between two statements, so nobody waits for a timeout of the server.
func TestASilentMigrateBlocksNobody(t *testing.T) {
	t.Parallel()
	starts := map[string]func(testing.TB) *testserver.MySQL{
		"up to date": database, "format 1": format1,
		"empty": func(t testing.TB) *testserver.MySQL { return testserver.SharedMySQL(t).NewDatabase(t) },
	}
	for what, start := range starts {
		if testing.Short() && what != "up to date" {
			continue
		}
		for n, reached := int64(1), true; reached && !t.Failed(); n++ {
			s := start(t)
			db, sp := spyOn(t, s.DSN(), params("autocommit=0")) // a read would begin a transaction
			reached = silentAfter(t, sp, n, func() { require.NoError(t, mysql.Migrate(long(t), db)) }, func() {
				other := dial(t, s.DSN(), params("lock_wait_timeout=1&innodb_lock_wait_timeout=1"))
				require.NoError(t, mysql.Migrate(long(t), other), what)
				_, err := other.ExecContext(long(t), "ALTER TABLE fencelock_locks COMMENT 'as a later step would'")
				require.NoError(t, err, what)
				cycle(t, open(t, mysql.NewLease, other), "n")
			})
		}
	}
}

func TestASilentPruneBlocksOthersOnlyForTheIdleTimeout(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	t.Parallel()
	for n, reached := int64(1), true; reached && !t.Failed(); n++ {
		s := database(t)
		s.Exec("INSERT INTO fencelock_locks (lock_key, name) VALUES (" + keyOf("n") + ", 'n')")
		s.Exec("INSERT INTO fencelock_rows (lock_key, name) VALUES (" + keyOf("n") + ", 'n')")
		db, sp := spyOn(t, s.DSN())
		reached = silentAfter(t, sp, n, func() { _, _ = mysql.Prune(long(t), db) }, func() {
			require.NoError(t, byTxLock(long(t), dial(t, s.DSN()), "n", nothing))
		})
	}
}

// swallower is a network that loses the nth request. Nothing arrives on that connection afterwards,
// not even its end.
type swallower struct {
	n         int64
	sent      atomic.Int64
	swallowed chan []byte
}

func (s *swallower) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	c, err := new(net.Dialer).DialContext(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	return &swallowingConn{Conn: c, network: s, closed: make(chan struct{})}, nil
}

type swallowingConn struct {
	net.Conn
	network *swallower
	deaf    atomic.Bool
	closed  chan struct{}
	close   sync.Once
}

func (c *swallowingConn) Write(request []byte) (int, error) {
	// A wait in the server's queue may take an hour. QUIT and STMT_CLOSE have no reply.
	awaited := len(request) > 9 && !bytes.Contains(request, []byte(", 3600)"))
	if awaited && c.network.sent.Add(1) == c.network.n {
		c.deaf.Store(true)
		c.network.swallowed <- bytes.Clone(request)
	}
	if c.deaf.Load() {
		return len(request), nil
	}
	return c.Conn.Write(request)
}

func (c *swallowingConn) Read(reply []byte) (int, error) {
	if c.deaf.Load() {
		<-c.closed
	}
	return c.Conn.Read(reply)
}

func (c *swallowingConn) Close() error {
	c.close.Do(func() { close(c.closed) })
	return c.Conn.Close()
}

// Whichever request of a waiter gets no answer, the waiter gets the lock, although it has no
// deadline.
func TestAWaiterOutlivesEachSwallowedRequest(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	t.Parallel()
	s := database(t)
	var cases []subtest
	for style, requests := range map[string]int64{"lease": 10, "advisory": 12, "row": 18} {
		for n := range requests {
			cases = append(cases, subtest{fmt.Sprint(style, " ", n+1), func(t *testing.T) {
				waitWithSwallowedRequest(t, s, styles[style], n+1)
			}})
		}
	}
	together(t, cases...)
}

func waitWithSwallowedRequest(t *testing.T, s *testserver.MySQL, style constructor, n int64) {
	network := &swallower{n: n, swallowed: make(chan []byte, 1)}
	db := dial(t, s.DSN(), func(c *driver.Config) { c.DialFunc = network.dial })
	waiter := open(t, style, db, fencelock.TTL(10*time.Second))
	holder := open(t, style, dial(t, s.DSN()))

	// A refusal makes the next attempt begin in the queue, where the engine sets no limit.
	first := acquire(t, holder, t.Name())
	network.sent.Store(n)
	_, err := waiter.TryAcquire(long(t), t.Name())
	require.ErrorIs(t, err, fencelock.ErrHeld)
	require.NoError(t, mysql.CloseIdle(long(t), waiter)) // so that it has to log in and prepare again
	db.SetMaxIdleConns(0)
	db.SetMaxIdleConns(20)
	network.sent.Store(0)

	got := waitFor(t.Context(), waiter, t.Name())
	select {
	case request := <-network.swallowed:
		t.Logf("swallowed %.70q", request[4:])
	case <-time.After(time.Second): // it may be one of those after the release
	}
	release(t, first)
	select {
	case r := <-got:
		require.NoError(t, r.err)
		network.sent.Store(n)
		_ = r.lock.Release(long(t)) // the request may have been a ping, which costs the lock
	case <-time.After(time.Minute):
		t.Error("the waiter has not got the free lock")
	}
}
