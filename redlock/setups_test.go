package redlock

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/locktest"
)

// hook is a hook of go-redis that sees single commands and pipelines alike. send passes them on.
type hook func(ctx context.Context, cmds []redis.Cmder, send func() error) error

func (hook) DialHook(next redis.DialHook) redis.DialHook { return next }

func (h hook) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		return h(ctx, []redis.Cmder{cmd}, func() error { return next(ctx, cmd) })
	}
}

func (h hook) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error {
		return h(ctx, cmds, func() error { return next(ctx, cmds) })
	}
}

func isScript(cmd redis.Cmder) bool { return strings.HasPrefix(cmd.Name(), "eval") }

// printing looks at commands as a tracer does, which must not make them fail.
func printing(t *testing.T) hook {
	return func(_ context.Context, cmds []redis.Cmder, send func() error) error {
		text := fmt.Sprint(cmds)
		err := send()
		assert.NotErrorIs(t, err, context.Canceled, text)
		return err
	}
}

// wrapping wraps the errors of scripts.
func wrapping(_ context.Context, cmds []redis.Cmder, send func() error) error {
	err := send()
	for _, cmd := range cmds {
		if isScript(cmd) && cmd.Err() != nil {
			cmd.SetErr(fmt.Errorf("traced: %w", cmd.Err()))
		}
	}
	if err != nil && isScript(cmds[0]) {
		err = fmt.Errorf("traced: %w", err)
	}
	return err
}

// renaming is for a server with rename-command.
func renaming(_ context.Context, cmds []redis.Cmder, send func() error) error {
	for _, cmd := range cmds {
		if cmd.Name() == "evalsha" {
			cmd.Args()[0] = "evalsha-renamed"
		}
	}
	return send()
}

// uncomparable is a wrapper for which == panics.
type uncomparable struct {
	redis.UniversalClient
	_ []string
}

// documentedUser returns the ACL rule of docs/redlock.md.
func documentedUser(t *testing.T) []string {
	page, err := os.ReadFile("../docs/redlock.md")
	require.NoError(t, err)
	rule := regexp.MustCompile("(?s)ACL SETUSER .*?```").Find(page)
	require.NotNil(t, rule)
	return strings.Fields(strings.TrimSuffix(string(rule), "```"))
}

// setUp is a way to run and to reach the nodes.
type setUp struct {
	short    bool // it runs with -short, too
	args     []string
	protocol int
	hooks    []hook
	acl      bool // as the documented user
	wrapped  bool
	delay    time.Duration
}

func TestSetUps(t *testing.T) {
	t.Parallel()
	rename := []string{"--rename-command", "evalsha", "evalsha-renamed"}
	for name, s := range map[string]setUp{
		"all at once":         {short: true, protocol: 2, hooks: []hook{printing(t), wrapping}, acl: true, wrapped: true},
		"RESP2":               {protocol: 2},
		"RESP3":               {protocol: 3},
		"a hook that prints":  {hooks: []hook{printing(t)}},
		"a hook that wraps":   {hooks: []hook{wrapping}},
		"a hook that renames": {hooks: []hook{renaming}, args: rename},
		"a narrow ACL":        {acl: true},
		"a wrapper":           {wrapped: true},
		"a slow link":         {delay: 25 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			if testing.Short() && !s.short {
				t.Skip("long: make test-long runs it")
			}
			t.Parallel()
			s.run(t)
		})
	}
}

func (s setUp) run(t *testing.T) {
	e := start(t, 3, s.args...)
	var options []redis.Options
	for _, server := range e {
		o := redis.Options{Addr: server.Addr(), Protocol: s.protocol, ReadTimeout: patience}
		if s.acl {
			server.Do(documentedUser(t)...)
			o.Username, o.Password = "locks", "PASSWORD"
		}
		if s.delay > 0 {
			proxy := testserver.NewProxy(t, server.Addr())
			proxy.Delay(testserver.Both, s.delay, 0)
			o.Addr = proxy.Addr()
		}
		options = append(options, o)
	}
	connect := func(tb testing.TB, opts ...fencelock.Option) *Locker {
		var nodes []redis.UniversalClient
		for _, o := range options {
			var c redis.UniversalClient = redis.NewClient(&o)
			tb.Cleanup(func() { c.Close() })
			for _, h := range s.hooks {
				c.AddHook(h)
			}
			if s.wrapped {
				c = uncomparable{UniversalClient: c}
			}
			nodes = append(nodes, c)
		}
		return open(tb, nodes, opts...)
	}
	locktest.Run(t, locktest.Backend{
		New:    func(tb testing.TB, opts ...fencelock.Option) locktest.Locker { return connect(tb, opts...) },
		Queues: true, Scope: locktest.ScopeCore, TTL: 3 * time.Second,
	})

	// The scripts that the core of the suite does not run.
	l := connect(t)
	lock := acquire(t, l, "kept", fencelock.MinHold(time.Hour))
	release(t, lock)
	require.NoError(t, l.Break(within(t, generous), "kept", lock.Token()))
	release(t, acquire(t, l, "kept"))
	for _, server := range e {
		for _, refusal := range server.Do("ACL", "LOG").([]any) {
			assert.Contains(t, fmt.Sprint(refusal), "client|", "the rule lacks a command that is not go-redis's own")
		}
	}
}

// A hook that counts sees each request once.
func TestHooksSeeEachRequestOnce(t *testing.T) {
	t.Parallel()
	e := start(t, 3)
	var seen atomic.Int64
	nodes := clients(t, e.addrs()...)
	for _, c := range nodes {
		c.AddHook(printing(t))
		c.AddHook(hook(func(_ context.Context, cmds []redis.Cmder, send func() error) error {
			if isScript(cmds[0]) {
				seen.Add(int64(len(cmds)))
			}
			return send()
		}))
	}
	l := open(t, nodes)
	for range 20 {
		release(t, acquire(t, l, "x"))
	}
	require.NoError(t, l.Close(within(t, generous)))
	require.EqualValues(t, e.scriptCalls(), seen.Load())
}

// proxyError is what a proxy answers if it cannot reach the server.
type proxyError struct{}

func (proxyError) Error() string { return "ERR Connection timed out" }
func (proxyError) RedisError()   {}

// failing makes the nth script that a client sends fail, and reports that in hit.
func failing(n int64, lostReply bool, hit *atomic.Bool) hook {
	var sent atomic.Int64
	return func(_ context.Context, cmds []redis.Cmder, send func() error) error {
		if !isScript(cmds[0]) {
			return send()
		}
		if last := sent.Add(int64(len(cmds))); n > last || n <= last-int64(len(cmds)) {
			return send()
		}
		hit.Store(true)
		var err error = proxyError{}
		if lostReply {
			_, err = send(), io.ErrUnexpectedEOF
		}
		for _, cmd := range cmds {
			cmd.(*redis.Cmd).SetVal(nil)
			cmd.SetErr(err)
		}
		return err
	}
}

// Each request of a process fails in turn, at one node or at all. The TTL is an hour, so nothing
// cleans up but the code itself.
func TestEachRequestFailsInTurn(t *testing.T) {
	t.Parallel()
	for _, faulty := range []int{1, 3} {
		for what, lostReply := range map[string]bool{"an error": false, "a lost reply": true} {
			t.Run(fmt.Sprintf("%s at %d nodes", what, faulty), func(t *testing.T) {
				if testing.Short() && (faulty == 1) == lostReply {
					t.Skip("long: make test-long runs it")
				}
				t.Parallel()
				e := start(t, 3)
				for _, s := range e {
					for _, text := range []string{acquireText, renewText, keepText, releaseText, statusText} {
						s.Do("SCRIPT", "LOAD", text)
					}
				}
				other := dial(t, e.addrs(), fencelock.TTL(time.Hour))
				for n := int64(1); ; n++ {
					var hit atomic.Bool
					nodes := clients(t, e.addrs()...)
					for _, c := range nodes[:faulty] {
						c.AddHook(failing(n, lostReply, &hit))
					}
					l := open(t, nodes, fencelock.TTL(time.Hour))
					useLock(t, l, other, fmt.Sprint("request ", n), faulty > 1)
					require.NoError(t, l.Close(within(t, generous)))
					testlock.Eventually(t, func() bool {
						return len(e.keysOfLocks()) == 0
					}, fmt.Sprint("nothing is left after request ", n))
					if !hit.Load() {
						require.Greater(t, n, int64(6), "hardly anything was sent")
						return
					}
				}
			})
		}
	}
}

// keysOfLocks is the residue without the subscriptions.
func (e ensemble) keysOfLocks() (left []string) {
	for _, line := range e.residue() {
		if !strings.Contains(line, ": channel ") {
			left = append(left, line)
		}
	}
	return left
}

// useLock lets l wait for a lock, keep it and break it. With mayFail, calls may
// report the fault, and are made again.
func useLock(t *testing.T, l, other *Locker, name string, mayFail bool) {
	ctx := within(t, 3*generous)
	again := func(f func() error) error {
		err := f()
		for tries := 0; mayFail && tries < 3 && (errors.Is(err, proxyError{}) || errors.Is(err, io.ErrUnexpectedEOF)); tries++ {
			err = f()
		}
		return err
	}
	first := acquire(t, other, name)
	require.ErrorIs(t, again(func() error {
		_, err := l.TryAcquire(ctx, name)
		return err
	}), fencelock.ErrHeld, name)

	var lock fencelock.Lock
	get := func(opts ...fencelock.Option) error {
		return again(func() (err error) {
			lock, err = l.Acquire(ctx, name, opts...)
			return err
		})
	}
	got := make(chan error, 1)
	go func() { got <- get() }()
	testlock.Eventually(t, func() bool {
		s, err := other.Status(ctx, name)
		return err == nil && s.Waiters > 0
	}, name+": it waits")
	release(t, first)
	require.NoError(t, <-got, name)
	require.Greater(t, lock.Token(), first.Token())
	_, err := other.TryAcquire(ctx, name)
	require.ErrorIs(t, err, fencelock.ErrHeld, name)
	require.NoError(t, again(func() error { return lock.Release(ctx) }), name)

	require.NoError(t, get(fencelock.MinHold(time.Hour)), name)
	mayFail = true // to keep the lock takes a majority that has it, which may include the faulty node
	require.NoError(t, again(func() error { return lock.Release(ctx) }), name)
	require.NoError(t, again(func() error { return l.Break(ctx, name, lock.Token()) }), name)
}
