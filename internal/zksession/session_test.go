package zksession

import (
	"context"
	"flag"
	"io"
	"net"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	gozk "github.com/go-zookeeper/zk"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

func TestMain(m *testing.M) {
	// Most tests wait for the server, so more of them can run at a time than there are processors.
	_ = flag.Set("test.parallel", "12")
	testserver.Main(m)
}

// hasNodes reports whether the server has ephemeral nodes whose paths begin with the test's name.
func hasNodes(t *testing.T, z *testserver.ZooKeeper) bool {
	return slices.ContainsFunc(z.Ephemerals(), func(path string) bool { return strings.HasPrefix(path, "/"+t.Name()) })
}

func open(t *testing.T, addr string, timeout time.Duration) *Session {
	return testlock.Open(t, Open(Config{Servers: []string{addr}, Timeout: timeout, Dial: new(net.Dialer).DialContext}), nil)
}

// faultyConn calls onWrite for all but the first write, which asks for a session.
type faultyConn struct {
	net.Conn
	onWrite func() (sent bool, err error)
	isOpen  bool
}

func (c *faultyConn) Write(p []byte) (int, error) {
	if c.isOpen {
		if sent, err := c.onWrite(); err != nil {
			return 0, err
		} else if !sent {
			return len(p), nil
		}
	}
	c.isOpen = true
	return c.Conn.Write(p)
}

// openFaulty opens a session whose second connection is a faultyConn. It is made when dial is closed.
func openFaulty(t *testing.T, config Config, dial <-chan struct{}, onWrite func() (bool, error)) *Session {
	conns := 0
	config.Dial = func(_ context.Context, network, addr string) (net.Conn, error) {
		conns++
		if conns == 1 { // or a stall would use up the second one
			return testserver.DialZooKeeperPatiently(addr)
		}
		if conns == 2 {
			<-dial
		}
		c, err := net.Dial(network, addr)
		if err == nil && conns == 2 {
			c = &faultyConn{Conn: c, onWrite: onWrite}
		}
		return c, err
	}
	return testlock.Open(t, Open(config), nil)
}

// The library once waited forever if it could not send the credentials on a new connection.
func TestAConnectionThatBreaksDuringTheAuthenticationIsReplaced(t *testing.T) {
	t.Parallel()
	dial := make(chan struct{})
	close(dial)
	s := openFaulty(t, Config{
		Servers: []string{testserver.SharedZooKeeper(t).Addr()}, Timeout: 20 * time.Second,
		Auth: []Credential{{"digest", []byte("user:password")}},
	}, dial, func() (bool, error) { return false, io.ErrClosedPipe })
	require.NoError(t, create(testlock.Long(t), s, "/"+t.Name()+"1"))
	s.disconnect(s.connection())
	require.NoError(t, create(testlock.Long(t), s, "/"+t.Name()+"2"))
}

// The heartbeat begins before there is a new connection, which then hangs. The library alone would notice that only after two
// thirds of the timeout.
func TestAHeartbeatNoticesThatANewConnectionHangs(t *testing.T) {
	t.Parallel()
	const timeout = 30 * time.Second
	dial := make(chan struct{})
	s := openFaulty(t, Config{Servers: []string{testserver.SharedZooKeeper(t).Addr()}, Timeout: timeout},
		dial, func() (bool, error) { return false, nil })
	node := "/" + t.Name()
	require.NoError(t, create(testlock.Long(t), s, node))
	s.disconnect(s.connection())
	start, done := time.Now(), make(chan error, 1)
	go func() {
		_, _, err := s.Heartbeat(testlock.Long(t), node)
		done <- err
	}()
	testlock.Eventually(t, func() bool { return !s.HeartbeatDue() }, "the heartbeat has begun")
	close(dial)
	require.NoError(t, <-done)
	require.Less(t, time.Since(start), timeout/2)
}

func create(ctx context.Context, s *Session, path string) error {
	_, err := Do(ctx, s, func(client *gozk.Conn) (string, error) {
		return client.Create(path, nil, gozk.FlagEphemeral, gozk.WorldACL(gozk.PermAll))
	})
	return err
}

// The library alone would start a new session, and send the waiting request there.
func TestAnExpiredSessionIsNotReplaced(t *testing.T) {
	t.Parallel()
	z := testserver.SharedZooKeeper(t)
	p := testserver.NewProxy(t, z.Addr())
	s := open(t, p.Addr(), 7*time.Second) // it must not expire in a stall before the first call
	require.NoError(t, create(testlock.Long(t), s, "/"+t.Name()+"first"))
	p.Freeze(testserver.Both)
	created := make(chan error, 1)
	go func() { created <- create(testlock.Long(t), s, "/"+t.Name()+"second") }()
	testlock.Eventually(t, func() bool { return !hasNodes(t, z) }, "the session has expired")
	p.Heal()
	require.ErrorIs(t, <-created, ErrEnded)
	require.ErrorIs(t, s.Err(), ErrEnded)
	require.ErrorIs(t, create(testlock.Long(t), s, "/"+t.Name()+"third"), ErrEnded)
	require.NoError(t, s.Close(testlock.Long(t)))
	require.False(t, hasNodes(t, z))
}

func TestCloseDoesNotWaitForAServerThatHangs(t *testing.T) {
	t.Parallel()
	z := testserver.SharedZooKeeper(t)
	p := testserver.NewProxy(t, z.Addr())
	s := open(t, p.Addr(), time.Minute)
	require.NoError(t, create(testlock.Long(t), s, "/"+t.Name()+"n"))
	p.Freeze(testserver.Both)
	const calls = 2 * maxCalls // some are not sent
	errs := make(chan error, calls)
	for range calls {
		go func() { errs <- create(testlock.Long(t), s, "/"+t.Name()+"n") }()
	}
	testlock.Eventually(t, func() bool { return len(s.slots) == maxCalls }, "calls are under way")
	start := time.Now()
	require.NoError(t, s.Close(testlock.Long(t)))
	require.Less(t, time.Since(start), 20*time.Second, "the library alone would wait for 40 s")
	for range calls {
		require.ErrorIs(t, <-errs, ErrEnded)
	}
	p.Heal()
}

// Otherwise, its locks would stay taken until the timeout of the session.
func TestASlowServerHearsOfTheClose(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	t.Parallel()
	z := testserver.SharedZooKeeper(t)
	p := testserver.NewProxy(t, z.Addr())
	s := open(t, p.Addr(), time.Minute)
	require.NoError(t, create(testlock.Long(t), s, "/"+t.Name()+"n"))
	p.Delay(testserver.ToClient, 1600*time.Millisecond, 0)
	given := make(chan error, 1)
	go func() { given <- create(testlock.Long(t), s, "/"+t.Name()+"m") }()
	testlock.Eventually(t, func() bool { return len(s.slots) == 1 }, "a call is under way")
	require.NoError(t, s.Close(testlock.Long(t)))
	testlock.Eventually(t, func() bool { return !hasNodes(t, z) }, "the session has ended on the server")
	<-given
}

func TestAServerOfAnotherKindIsAnError(t *testing.T) {
	t.Parallel()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer l.Close()
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			_, _ = io.WriteString(c, "HTTP/1.1 400 Bad Request\r\n\r\n")
			_ = c.Close()
		}
	}()
	s := open(t, l.Addr().String(), time.Minute)
	require.ErrorContains(t, create(testlock.Long(t), s, "/"+t.Name()+"n"), "does not speak the protocol of ZooKeeper")
}

func TestAWatcherMissesNothingWhileConnectionsBreak(t *testing.T) {
	t.Parallel()
	s, ctx := open(t, testserver.SharedZooKeeper(t).Addr(), 30*time.Second), testlock.Long(t)
	node := "/" + t.Name()
	require.NoError(t, create(ctx, s, node))
	do := func(f func(*gozk.Conn) error) error {
		_, err := Do(ctx, s, func(c *gozk.Conn) (struct{}, error) { return struct{}{}, f(c) })
		return err
	}
	change := func(c *gozk.Conn) error { _, err := c.Set(node, nil, -1); return err }
	read := func(c *gozk.Conn) error { _, _, err := c.Exists(node); return err }
	for round := range 40 {
		changed, err := s.Watch(ctx, node)
		require.NoError(t, err)
		if round%2 == 0 {
			s.disconnect(s.connection())
		} else {
			require.NoError(t, do(read))
			select {
			case <-changed:
				t.Fatal("the watcher was notified although nothing has happened")
			default:
			}
		}
		require.NoError(t, do(change))
		select {
		case <-changed:
		case <-ctx.Done():
			t.Fatalf("the watcher was not notified in round %d", round)
		}
	}
}

// The library has a data race when it sets watches again. The race detector sees it only rarely, so look for its cause.
func TestTheLibraryHasNoWatchesToSetAgain(t *testing.T) {
	s := open(t, testserver.SharedZooKeeper(t).Addr(), 30*time.Second)
	_, err := s.Watch(testlock.Long(t), "/")
	require.NoError(t, err)
	require.Zero(t, reflect.ValueOf(s.client).Elem().FieldByName("watchers").Len())
}
