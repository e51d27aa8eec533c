package redis_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/redis"
)

// burst starts n calls at once. wait returns an error if any of them has failed.
func burst(n int, call func(i int) error) (wait func() error) {
	results := make(chan error, n)
	for i := range n {
		go func() { results <- call(i) }()
	}
	return func() error {
		var failures []error
		for range n {
			if err := <-results; err != nil {
				failures = append(failures, err)
			}
		}
		if len(failures) > 0 {
			return fmt.Errorf("%d of %d calls failed, the first with: %w", len(failures), n, failures[0])
		}
		return nil
	}
}

// gated is the text by which a gate knows the requests that it stops.
const gated = "(gated)"

// gate stops requests until it is opened. Each of them keeps its connection meanwhile.
type gate struct {
	stopped atomic.Int64
	opened  <-chan struct{}
	open    func()
}

func newGate(t *testing.T) *gate {
	ctx, cancel := context.WithCancel(t.Context())
	return &gate{opened: ctx.Done(), open: cancel}
}

func (g *gate) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, network, addr)
	return gatedConn{conn, g}, err
}

func (g *gate) install(o *goredis.Options) { o.Dialer = g.dial }

func (g *gate) waitFor(t *testing.T, requests int) {
	t.Helper()
	eventually(t, func() bool { return g.stopped.Load() >= int64(requests) }, "requests reach the gate")
}

type gatedConn struct {
	net.Conn
	gate *gate
}

func (c gatedConn) Write(p []byte) (int, error) {
	if bytes.Contains(p, []byte(gated)) {
		c.gate.stopped.Add(1)
		<-c.gate.opened
	}
	return c.Conn.Write(p)
}

func poolOf(size int) func(*goredis.Options) {
	return func(o *goredis.Options) { o.PoolSize = size }
}

// requireUnsent checks that a call waits until its ctx ends, and then says that it has sent nothing.
func requireUnsent(t *testing.T, call func(context.Context) error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Millisecond)
	defer cancel()
	err := call(ctx)
	require.ErrorIs(t, err, context.DeadlineExceeded)
	require.ErrorContains(t, err, "was not sent")
}

// The server's work for a write grows with the list of open writes that it carries.
func TestABurstOfWritesCostsLinearWork(t *testing.T) {
	t.Parallel()
	writes := rounds(300, 3000)
	for name, c := range map[string]struct{ tokens, pool int }{
		"one token":    {tokens: 1, pool: 100},
		"a token each": {tokens: writes, pool: 16},
	} {
		t.Run(name, func(t *testing.T) {
			s := testserver.StartRedis(t)
			client := dial(t, s.Addr(), poolOf(c.pool))
			client.AddHook(around(func(ctx context.Context, cmds []goredis.Cmder, next func(context.Context) error) error {
				for _, cmd := range cmds {
					argv := cmd.Args()[3+cmd.Args()[2].(int):]
					if n := len(strings.Fields(argv[3].(string))); n > 16 {
						return fmt.Errorf("a write lists %d open ones", n)
					}
				}
				return next(ctx)
			}))
			f, ctx := newFence(t, client), bulk(t)
			var refused atomic.Int64
			require.NoError(t, burst(writes, func(i int) error {
				err := f.Set(ctx, "n", fencelock.Token(1+i%c.tokens), fmt.Sprint("data:", i), i)
				if c.tokens > 1 && errors.Is(err, fencelock.ErrStale) {
					refused.Add(1)
					return nil
				}
				return err
			})())
			require.Len(t, s.Do("KEYS", "data:*"), writes-int(refused.Load()))
		})
	}
}

func TestHooksGetTheContextOfEachCallOfAFence(t *testing.T) {
	t.Parallel()
	type tenantKey struct{}
	s := testserver.StartRedis(t)
	client := dial(t, s.Addr())
	client.AddHook(around(func(ctx context.Context, cmds []goredis.Cmder, next func(context.Context) error) error {
		tenant, _ := ctx.Value(tenantKey{}).(string)
		for _, cmd := range cmds {
			args := cmd.Args()
			for i := range args[2].(int) {
				args[3+i] = tenant + args[3+i].(string)
			}
		}
		return next(ctx)
	}))
	l, f, jobs := open(t, dial(t, s.Addr())), newFence(t, client), rounds(5, 50)
	require.NoError(t, burst(32, func(i int) (err error) {
		tenant := fmt.Sprint("tenant", i, ":")
		ctx := context.WithValue(bulk(t), tenantKey{}, tenant)
		for range jobs {
			err = errors.Join(err, addTen(ctx, l, f, tenant+"account", "total"), f.Admit(ctx, "other", 1))
			err = errors.Join(err, f.SetEx(ctx, "other", 1, "session", tenant, day))
			value, failure := onlyValue(f.GetAll(ctx, []string{"other"}, []fencelock.Token{1}, "session"))
			if value != tenant {
				return errors.Join(err, failure, fmt.Errorf("%s has read %v", tenant, value))
			}
		}
		return err
	})())
	for i := range 32 {
		require.Equal(t, fmt.Sprint(10*jobs), s.Do("GET", fmt.Sprint("tenant", i, ":total")))
	}
	require.Empty(t, s.Do("KEYS", "fencelock/*:fence:fencelock"), "each record belongs to a tenant")
}

// slowConn receives 10 MB a second.
type slowConn struct{ net.Conn }

func (c slowConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	time.Sleep(time.Duration(n) * time.Second / 10e6)
	return n, err
}

// Together, the replies take longer than the ReadTimeout.
func TestEachReadOfAFenceHasItsOwnTimeout(t *testing.T) {
	if testing.Short() {
		t.Skip("reads 50 MB")
	}
	t.Parallel()
	s := testserver.StartRedis(t)
	values := []string{"x", strings.Repeat("x", 500_000)}
	s.Do("MSET", "0", values[0], "1", values[1])
	f, ctx := newFence(t, dial(t, s.Addr(), func(o *goredis.Options) {
		o.ReadTimeout = 3 * time.Second
		o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := new(net.Dialer).DialContext(ctx, network, addr)
			return slowConn{conn}, err
		}
	})), long(t)
	require.NoError(t, burst(200, func(i int) error {
		got, err := f.Get(ctx, "n", 1, fmt.Sprint(i%2)).Result()
		if err == nil && got != values[i%2] {
			return fmt.Errorf("read %d got %d bytes", i, len(got))
		}
		return err
	})())
}

func TestALaterHolderDoesNotWaitForTheWritesOfAnEarlierOne(t *testing.T) {
	t.Parallel()
	s, g := testserver.StartRedis(t), newGate(t)
	f, ctx := newFence(t, dial(t, s.Addr(), g.install, poolOf(100))), long(t)
	wait := burst(100, func(int) error { return f.Set(ctx, "n", 1, "data", gated) })
	g.waitFor(t, 16)
	requireUnsent(t, func(ctx context.Context) error { return f.Strict().Set(ctx, "n", 1, "unsent", 1) })
	require.NoError(t, f.Set(ctx, "another name", 1, "other", 1))
	require.NoError(t, f.Set(ctx, "n", 2, "data", "later"))
	require.EqualValues(t, 16, g.stopped.Load())
	g.open()
	require.ErrorIs(t, wait(), fencelock.ErrStale)
	require.Equal(t, []any{"later", nil}, s.Do("MGET", "data", "unsent"))
}

func TestACancelledCallCountsUntilTheClientHasReturned(t *testing.T) {
	t.Parallel()
	s, g := testserver.StartRedis(t), newGate(t)
	f := newFence(t, dial(t, s.Addr(), g.install, poolOf(2)))
	ctx, cancel := context.WithCancel(t.Context())
	wait := burst(1, func(int) error { return f.Set(ctx, "n", 1, "data", gated) })
	g.waitFor(t, 1)
	cancel()
	require.ErrorContains(t, wait(), "may have run")

	requireUnsent(t, func(ctx context.Context) error { return f.Set(ctx, "n", 9, "unsent", 1) })
	requireUnsent(t, func(ctx context.Context) error { return f.Get(ctx, "n", 9, "data").Err() })
	requireUnsent(t, func(ctx context.Context) error { return f.Admit(ctx, "n", 9) })
	requireUnsent(t, func(ctx context.Context) error { return f.SetEx(ctx, "n", 9, "unsent", 1, day) })
	requireUnsent(t, func(ctx context.Context) error { return getAll(ctx, f, "n", 9, "data") })
	g.open()
	require.Equal(t, goredis.Nil, f.Get(long(t), "n", 1, "unsent").Err(), "token 9 has not arrived")
}

// The test is not parallel, because it sets GOMAXPROCS, from which go-redis derives its PoolSize.
func TestABurstLeavesConnectionsForTheLocker(t *testing.T) {
	calls := rounds(100, 3000)
	s := testserver.StartRedis(t)
	for name, c := range map[string]struct {
		procs, names, maxActive int
		wrapped                 bool
	}{
		"one name":            {procs: 2, names: 1},
		"many names":          {procs: 2, names: calls},
		"one name, one CPU":   {procs: 1, names: 1},
		"many names, one CPU": {procs: 1, names: calls},
		"MaxActiveConns":      {procs: 2, names: calls, maxActive: 6},
		"a wrapped client":    {procs: 1, names: calls, wrapped: true},
	} {
		t.Run(name, func(t *testing.T) {
			defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(c.procs))
			g := newGate(t)
			pooled := dial(t, s.Addr(), g.install, func(o *goredis.Options) { o.MaxActiveConns = c.maxActive })
			var client redis.Client = pooled
			if c.wrapped {
				client = struct{ redis.Client }{pooled}
			}
			l, f, ctx := open(t, client, fencelock.TTL(time.Hour), fencelock.Holder("")), newFence(t, client), long(t)
			lock := acquire(t, l, name)
			wait := burst(calls, func(i int) error {
				return f.Set(ctx, fmt.Sprint(i%c.names), lock.Token(), fmt.Sprint("data:", i), gated)
			})
			g.waitFor(t, 1)
			cycle(t, l, "another")
			requireRenewal(t, s, lock)
			assert.Less(t, int(g.stopped.Load()), pooled.Options().PoolSize)
			g.open()
			require.NoError(t, wait())
			require.Zero(t, pooled.PoolStats().Timeouts)
			release(t, lock)
		})
	}
}

func TestAHungShardDelaysNoCallOfAFenceToAnother(t *testing.T) {
	t.Parallel()
	hung, healthy, g := testserver.StartRedis(t), testserver.StartRedis(t), newGate(t)
	client := goredis.NewClusterClient(&goredis.ClusterOptions{
		Dialer: g.dial, PoolSize: 2, ReadTimeout: time.Minute,
		ClusterSlots: func(context.Context) ([]goredis.ClusterSlot, error) {
			return []goredis.ClusterSlot{
				{Start: 0, End: 8191, Nodes: []goredis.ClusterNode{{Addr: hung.Addr()}}},
				{Start: 8192, End: 16383, Nodes: []goredis.ClusterNode{{Addr: healthy.Addr()}}},
			}, nil
		},
	})
	t.Cleanup(func() { _ = client.Close() })
	f, ctx := newFence(t, client), long(t)
	wait := burst(50, func(int) error { return f.Set(ctx, "b", 1, "{b}:data", gated) })
	g.waitFor(t, 1)
	requireUnsent(t, func(ctx context.Context) error { return f.Admit(ctx, "b", 1) })
	require.NoError(t, f.Set(ctx, "a", 1, "{a}:data", "served"))
	require.Equal(t, "served", healthy.Do("GET", "{a}:data"))
	g.open()
	require.NoError(t, wait())
	require.Equal(t, gated, hung.Do("GET", "{b}:data"))
}
