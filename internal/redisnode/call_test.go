package redisnode

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

var (
	echo = NewScript(`return ARGV[1]`)
	incr = NewScript(`return redis.call('INCR', KEYS[1])`)
)

func long(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	t.Cleanup(cancel)
	return ctx
}

func endedContext() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}

func TestClientsThatCannotWorkAreRefused(t *testing.T) {
	t.Parallel()
	_, err := New(nil)
	require.ErrorContains(t, err, "nil")
	ring := redis.NewRing(&redis.RingOptions{})
	defer ring.Close()
	for _, client := range []Client{ring, struct{ *redis.Ring }{ring}} {
		_, err := New(client)
		require.ErrorContains(t, err, "Ring")
	}
	_, err = New(new(redis.MultiDBClient))
	require.ErrorContains(t, err, "MultiDBClient")
}

func TestTheTextOfAScriptIsSentOnlyOnce(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	n := open(t, dial(t, s.Addr()))
	repeated := 0 // calls whose reply was so slow that they may have been sent twice
	for round := range 2 {
		for i := range 5 {
			r := n.Run(long(t), echo.Call([]string{"k"}, fmt.Sprint(i)))
			if r.Repeated {
				repeated++
			}
			words, err := r.Words(1)
			require.NoError(t, err)
			require.Equal(t, []string{fmt.Sprint(i)}, words)
		}
		require.Equal(t, round+1, s.Calls("EVAL"))
		s.Do("SCRIPT", "FLUSH")
	}
	require.GreaterOrEqual(t, s.Calls("EVALSHA"), 10)
	require.LessOrEqual(t, s.Calls("EVALSHA"), 10+repeated)
	calls := make([]Call, 2*maxBatch)
	for i := range calls {
		calls[i] = echo.Call([]string{"k"}, fmt.Sprint(i))
	}
	for i, r := range n.RunAll(long(t), calls) {
		require.NoError(t, r.Err)
		require.Equal(t, fmt.Sprint(i), r.Value)
		require.False(t, r.SentAt.IsZero())
	}
}

func TestAnErrorBelongsToOneCall(t *testing.T) {
	t.Parallel()
	s := testserver.SharedRedis(t)
	n := open(t, dial(t, s.Addr()))
	key := testserver.Prefix(t) + "list"
	s.Do("RPUSH", key, "x")
	for range 2 { // with the text, and with the hash
		r := n.Run(long(t), incr.Call([]string{key}))
		require.ErrorContains(t, r.Err, "WRONGTYPE")
		require.True(t, IsAnswer(r.Err))
		require.False(t, r.Unsent)
	}
	results := n.RunAll(long(t), []Call{echo.Call([]string{key}, "a"), incr.Call([]string{key}), echo.Call([]string{key}, "b")})
	require.Equal(t, "a", results[0].Value)
	require.ErrorContains(t, results[1].Err, "WRONGTYPE")
	require.Equal(t, "b", results[2].Value)
}

// go-redis gives a command whose reply breaks off an empty value beside its error.
func TestAReplyThatBreaksOffIsAnError(t *testing.T) {
	t.Parallel()
	var short atomic.Bool
	n := open(t, dial(t, testserver.SharedRedis(t).Addr(), func(o *redis.Options) {
		o.MaxRetries = -1
		o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := new(net.Dialer).DialContext(ctx, network, addr)
			return breaking{conn, &short}, err
		}
	}))
	call := echo.Call([]string{"k"}, "a long value")
	require.NoError(t, n.Run(long(t), call).Err)
	short.Store(true)
	for _, r := range n.RunAll(long(t), []Call{call, call}) {
		require.Error(t, r.Err)
	}
}

// A list that breaks off leaves a nil slice, which must not pass for the server's empty list.
func TestAListThatBreaksOffIsNoValue(t *testing.T) {
	t.Parallel()
	var short atomic.Bool
	n := open(t, returningErrors{dial(t, testserver.SharedRedis(t).Addr(), func(o *redis.Options) {
		o.MaxRetries = -1
		o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := new(net.Dialer).DialContext(ctx, network, addr)
			return breaking{conn, &short}, err
		}
	})})
	list, key := NewScript(`return {ARGV[1]}`), []string{"k"}
	require.Equal(t, []any{}, n.Run(long(t), list.Call(key)).Value)
	short.Store(true)
	r := n.Run(long(t), list.Call(key, "a long value"))
	assert.Error(t, r.Err)
	assert.True(t, r.Value == nil, "%#v", r.Value)
	assert.Error(t, n.Run(long(t), echo.Call(key, "a long value")).Err, "nor is a string")
}

// returningErrors is a client that returns a network error without setting it on the command.
type returningErrors struct{ Client }

func (c returningErrors) Process(ctx context.Context, cmd redis.Cmder) error {
	err := c.Client.Process(ctx, cmd)
	if !isReply(err) {
		cmd.SetErr(nil)
	}
	return err
}

// breaking is a connection that ends within a value as soon as short is set.
type breaking struct {
	net.Conn
	short *atomic.Bool
}

func (c breaking) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if i := bytes.Index(p[:n], []byte("value")); i >= 0 && c.short.Load() {
		return i, c.Close()
	}
	return n, err
}

// After a planned failover behind a name, go-redis notices only from the first reply of a pipeline that it must connect again.
func TestEveryCallOfAPipelineFindsTheNewPrimary(t *testing.T) {
	t.Parallel()
	old, primary := testserver.StartRedis(t), testserver.StartRedis(t)
	var addr atomic.Value
	addr.Store(old.Addr())
	n := open(t, dial(t, "redis", func(o *redis.Options) {
		o.Dialer = func(ctx context.Context, network, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, addr.Load().(string))
		}
	}))
	calls := []Call{echo.Call([]string{"k"}, "a"), incr.Call([]string{"k"}), incr.Call([]string{"k"})}
	for _, r := range n.RunAll(long(t), calls) {
		require.NoError(t, r.Err)
	}
	link := testserver.NewProxy(t, primary.Addr())
	link.Cut()
	host, port, err := net.SplitHostPort(link.Addr())
	require.NoError(t, err)
	old.Do("REPLICAOF", host, port)
	addr.Store(primary.Addr())
	for _, r := range n.RunAll(long(t), calls) {
		require.NoError(t, r.Err)
	}
	require.Equal(t, "2", primary.Do("GET", "k"))
}

func TestUnsentIsOnlyWhatWasNeverSent(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	p := testserver.NewRedisProxy(t, s.Addr())
	n := open(t, dial(t, p.Addr()))
	ctx := long(t)

	p.Cut()
	r := n.Run(ctx, echo.Call([]string{"k"}, "x"))
	require.Error(t, r.Err)
	require.True(t, r.Unsent, "there was no connection")
	for _, r := range n.RunAll(ctx, []Call{echo.Call([]string{"k"}), echo.Call([]string{"k"})}) {
		require.Error(t, r.Err)
		require.True(t, r.Unsent)
	}

	// The call is sent, then the connection is cut, and the client's retries find no server. So its error is that no
	// connection could be made, and yet the script may have run.
	p.Heal()
	testlock.Eventually(t, func() bool { return n.Run(ctx, echo.Call([]string{"k"}, "x")).Err == nil }, "the client dials again")
	trap := p.Hold(testserver.Named("EVALSHA"))
	result := make(chan Result, 1)
	go func() { result <- n.Run(ctx, echo.Call([]string{"k"}, "x")) }()
	trap.Wait()
	p.Cut()
	trap.Release()
	r = <-result
	require.Error(t, r.Err)
	require.False(t, r.Unsent, "%v", r.Err)
	require.True(t, n.Run(ctx, echo.Call([]string{"k"}, "x")).Unsent, "the server is known to be away")
	p.Heal()
	testlock.Eventually(t, func() bool { return n.Run(ctx, echo.Call([]string{"k"}, "x")).Err == nil }, "the client dials again")

	// The server has refused the hash, and the caller leaves while the text is on its way.
	for range 2 {
		s.Do("SCRIPT", "FLUSH")
		trap = p.Hold(testserver.Named("EVAL"))
		ctx, cancel := context.WithCancel(ctx)
		go func() { trap.Wait(); cancel() }()
		r = n.Run(ctx, echo.Call([]string{"k"}, "x"))
		require.ErrorIs(t, r.Err, context.Canceled)
		require.False(t, r.Unsent)
		trap.Release()
		require.NoError(t, n.Wait(long(t))) // the call goes on, and the server then knows the script
	}
}

func TestOnlyTheFirstCallNeedsAPing(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	n, before := open(t, dial(t, s.Addr())), s.Calls("PING")
	for range 10 {
		require.NoError(t, n.Run(long(t), echo.Call([]string{"k"}, "x")).Err)
	}
	require.Equal(t, 1, s.Calls("PING")-before)
}

func TestCallsEndWithTheirContext(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	n := open(t, dial(t, s.Addr()))
	require.NoError(t, n.Run(long(t), echo.Call([]string{"k"}, "x")).Err)

	s.Pause()
	start := time.Now()
	var all sync.WaitGroup
	for range 20 {
		all.Go(func() {
			ctx, cancel := context.WithTimeout(context.Background(), 50*time.Millisecond)
			defer cancel()
			for _, r := range append(n.RunAll(ctx, []Call{echo.Call([]string{"k"}), echo.Call([]string{"k"})}), n.Run(ctx, echo.Call([]string{"k"}))) {
				if !errors.Is(r.Err, context.DeadlineExceeded) {
					t.Errorf("a call to a server that does not answer: %+v", r)
				}
			}
		})
	}
	all.Wait()
	require.Less(t, time.Since(start), clientTimeout/2)

	r := n.Run(endedContext(), echo.Call([]string{"k"}, "x"))
	require.ErrorIs(t, r.Err, context.Canceled)
	require.True(t, r.Unsent)

	s.Resume()
	require.NoError(t, n.Wait(long(t)), "calls without a caller end, too")
	require.NoError(t, n.Run(long(t), echo.Call([]string{"k"}, "x")).Err)
}

func TestHungConnectionsDelayNoOtherCalls(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	p := testserver.NewRedisProxy(t, s.Addr())
	n := open(t, dial(t, p.Addr()))
	require.NoError(t, n.Run(long(t), echo.Call([]string{"k"}, "x")).Err)
	var traps []*testserver.Trap
	for range n.only.senderLimit {
		ctx, cancel := context.WithCancel(context.Background())
		trap := p.Hold(testserver.CancelAtScript(cancel))
		require.ErrorIs(t, n.Run(ctx, echo.Call([]string{"k"}, "x")).Err, context.Canceled)
		traps = append(traps, trap)
	}
	ctx := long(t) // ends before the client's read timeout
	var all sync.WaitGroup
	for i := range 20 {
		all.Go(func() {
			r := n.Run(ctx, echo.Call([]string{"k"}, fmt.Sprint(i)))
			if r.Err != nil || r.Value != fmt.Sprint(i) {
				t.Errorf("call %d: %+v", i, r)
			}
		})
	}
	all.Wait()
	for _, trap := range traps {
		trap.Release()
	}
	require.NoError(t, n.Wait(long(t)))
}

func TestRepliesReachTheirCallers(t *testing.T) {
	t.Parallel()
	s := testserver.SharedRedis(t)
	n := open(t, dial(t, s.Addr()))
	var all sync.WaitGroup
	for g := range 64 {
		all.Go(func() {
			for i := range 100 {
				ctx, cancel := context.WithCancel(context.Background())
				if rand.N(10) == 0 {
					time.AfterFunc(rand.N(500*time.Microsecond), cancel)
				}
				want := fmt.Sprint(g, " ", i)
				r := n.Run(ctx, echo.Call([]string{"k"}, want))
				if r.Err == nil && r.Value != want {
					t.Errorf("got %v, want %q", r.Value, want)
				} else if r.Err != nil && !errors.Is(r.Err, context.Canceled) {
					t.Error(r.Err)
				}
				cancel()
			}
		})
	}
	all.Wait()
	require.NoError(t, n.Wait(long(t)))
	require.Empty(t, n.only.senders)
	require.Empty(t, n.only.queue)
}

func TestRunAndWaitCountsTheReplicas(t *testing.T) {
	t.Parallel()
	pair := testserver.RedisPair(t)
	n := open(t, dial(t, pair.Primary.Addr()))
	r := n.RunAndWait(long(t), incr.Call([]string{"k"}), 1, clientTimeout/2)
	require.NoError(t, r.Err)
	require.EqualValues(t, 1, r.Value)
	require.Equal(t, 1, r.Replicas)
	require.Equal(t, "1", pair.Replica.Do("GET", "k"))

	pair.Link.Cut()
	r = n.RunAndWait(long(t), incr.Call([]string{"k"}), 1, 20*time.Millisecond)
	require.NoError(t, r.Err)
	require.EqualValues(t, 2, r.Value)
	require.Zero(t, r.Replicas)
}
