package redlock

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/locktest"
)

// nodesVar tells a worker process the addresses of the nodes.
const nodesVar = "FENCELOCK_TEST_REDLOCK_NODES"

// Most tests wait for servers and timers, so more of them can run than there are processors.
var parallelTests = "8"

func TestMain(m *testing.M) {
	logging.Disable() // go-redis logs each failed dial, and we stop servers on purpose
	locktest.Work(func(opts ...fencelock.Option) (locktest.Locker, error) {
		var clients []redis.UniversalClient
		for addr := range strings.SplitSeq(os.Getenv(nodesVar), ",") {
			clients = append(clients, redis.NewClient(&redis.Options{Addr: addr, ReadTimeout: patience}))
		}
		return New(clients, withGenerousTimeout(opts)...)
	})
	if err := flag.Set("test.parallel", parallelTests); err != nil {
		panic(err)
	}
	testserver.Main(m)
}

// ensemble is a set of independent servers.
type ensemble []*testserver.Redis

// start returns nodes that have started together. After a stall between two of them, the later one
// would count as restarted, so then it starts all again.
func start(tb testing.TB, n int, args ...string) ensemble {
	tb.Helper()
	e, began := make(ensemble, n), time.Now()
	for i := range e {
		e[i] = testserver.StartRedis(tb, args...)
	}
	if time.Since(began) > uptimeError {
		for _, s := range e {
			s.Kill()
			s.Restart()
		}
	}
	return e
}

func (e ensemble) addrs() (addrs []string) {
	for _, s := range e {
		addrs = append(addrs, s.Addr())
	}
	return addrs
}

// patience is the ReadTimeout of our clients. With the 5 s of go-redis, a stall would make them
// send a request again, which changes what the tests count.
const patience = 30 * time.Second

// clients returns one patient client per address, closed when the test ends.
func clients(tb testing.TB, addrs ...string) []redis.UniversalClient {
	return clientsWithTimeout(tb, patience, addrs)
}

// defaultClients is for tests in which the client has to give up by itself.
func defaultClients(tb testing.TB, addrs ...string) []redis.UniversalClient {
	return clientsWithTimeout(tb, 0, addrs)
}

func clientsWithTimeout(tb testing.TB, timeout time.Duration, addrs []string) (all []redis.UniversalClient) {
	for _, addr := range addrs {
		c := redis.NewClient(&redis.Options{Addr: addr, ReadTimeout: timeout, DialTimeout: timeout, PoolSize: 64})
		tb.Cleanup(func() { c.Close() })
		all = append(all, c)
	}
	return all
}

// unreachable returns a client whose commands fail. It calls onCommand before each.
func unreachable(tb testing.TB, onCommand func()) redis.UniversalClient {
	c := redis.NewClient(&redis.Options{Limiter: limiter(onCommand)})
	tb.Cleanup(func() { c.Close() })
	return c
}

type limiter func()

func (l limiter) Allow() error     { l(); return errors.New("unreachable") }
func (limiter) ReportResult(error) {}

// dial returns a Locker, closed when the test ends.
func dial(tb testing.TB, addrs []string, opts ...fencelock.Option) *Locker {
	tb.Helper()
	return open(tb, clients(tb, addrs...), opts...)
}

// dialWithoutTimeouts returns a Locker for which no timeout ends during a test.
func dialWithoutTimeouts(tb testing.TB, addrs []string, opts ...fencelock.Option) *Locker {
	tb.Helper()
	nodes := clientsWithTimeout(tb, time.Hour, addrs)
	return open(tb, nodes, append([]fencelock.Option{NodeTimeout(time.Hour), fencelock.TTL(time.Hour)}, opts...)...)
}

// withGenerousTimeout replaces the default NodeTimeout, which a stall would exceed.
func withGenerousTimeout(opts []fencelock.Option) []fencelock.Option {
	return append([]fencelock.Option{NodeTimeout(generous)}, opts...)
}

func open(tb testing.TB, nodes []redis.UniversalClient, opts ...fencelock.Option) *Locker {
	tb.Helper()
	l, err := New(nodes, withGenerousTimeout(opts)...)
	require.NoError(tb, err)
	tb.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), 2*generous)
		defer cancel()
		if err := l.Close(ctx); err != nil {
			tb.Errorf("Close: %v", err)
		}
	})
	return l
}

// residue lists what the nodes keep apart from token counters.
func (e ensemble) residue() (left []string) {
	for i, s := range e {
		// With a request for each counter, a leftover lock could expire before we get to it.
		counters := s.Do("SCAN", "0", "COUNT", "1000000", "TYPE", "hash").([]any)[1].([]any)
		for _, key := range s.Do("KEYS", "*").([]any) {
			if slices.Contains(counters, key) {
				continue
			}
			if kind := s.Do("TYPE", key.(string)); kind != "hash" && kind != "none" {
				left = append(left, fmt.Sprintf("node %d: %s %.80q", i, kind, key))
			}
		}
		for _, channel := range s.Do("PUBSUB", "CHANNELS").([]any) {
			left = append(left, fmt.Sprintf("node %d: channel %s", i, channel))
		}
	}
	return left
}

// stateKey and queueKey return our own keys for a name.
func stateKey(name string) string { return ownKeys(name)[1] }
func queueKey(name string) string { return ownKeys(name)[2] }

func ownKeys(name string) []string {
	d := driver{prefix: "fencelock/"}
	return d.keys(d.prefix + name)
}

// eventuallyHeld waits until all nodes have accepted name's holder, not just a
// majority.
func (e ensemble) eventuallyHeld(tb testing.TB, name string) {
	tb.Helper()
	testlock.Eventually(tb, func() bool {
		for _, s := range e {
			if s.Do("EXISTS", "fencelock/"+name) == int64(0) {
				return false
			}
		}
		return true
	}, "held at all nodes")
}

// renewUntil triggers renewals of a lock until done returns true.
func renewUntil(tb testing.TB, lock fencelock.Lock, done func() bool, what string) {
	tb.Helper()
	testlock.Eventually(tb, func() bool { lease.RenewNow(lock); return done() }, what)
}

func within(tb testing.TB, d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), d)
	tb.Cleanup(cancel)
	return ctx
}

// generous is ten times what a call may take on a quiet machine.
const generous = 10 * time.Second

func acquire(tb testing.TB, l *Locker, name string, opts ...fencelock.Option) fencelock.Lock {
	tb.Helper()
	lock, err := l.Acquire(within(tb, generous), name, opts...)
	require.NoError(tb, err)
	return lock
}

func release(tb testing.TB, lock fencelock.Lock) {
	tb.Helper()
	require.NoError(tb, lock.Release(within(tb, generous)))
}
