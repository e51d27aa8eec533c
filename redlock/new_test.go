package redlock

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

func TestNewRefusesWhatCannotBeAQuorum(t *testing.T) {
	t.Parallel()
	e := start(t, 2)
	a, b := clients(t, e[0].Addr())[0], clients(t, e[1].Addr())[0]
	again := clients(t, e[0].Addr())[0]
	_, port, err := net.SplitHostPort(e[0].Addr())
	require.NoError(t, err)
	alias := clients(t, net.JoinHostPort("localhost", port))[0]
	proxied := clients(t, testserver.NewProxy(t, e[0].Addr()).Addr())[0]
	single := redis.NewClient(&redis.Options{Addr: e[1].Addr(), PoolSize: 1})
	defer single.Close()
	for what, c := range map[string]struct {
		nodes []redis.UniversalClient
		text  string
	}{
		"no node":            {nil, "0 nodes"},
		"an even number":     {[]redis.UniversalClient{a, b}, "2 nodes"},
		"nil":                {[]redis.UniversalClient{a, nil, b}, "node 1"},
		"a pool of one":      {[]redis.UniversalClient{single}, "node 0: the Redis client may open only one"},
		"the same client":    {[]redis.UniversalClient{a, b, a}, "nodes 0 and 2 are the same client"},
		"the same address":   {[]redis.UniversalClient{a, b, again}, "nodes 0 and 2 are the same server"},
		"another name of it": {[]redis.UniversalClient{b, a, alias}, "nodes 1 and 2 are the same server"},
		"a proxy before it":  {[]redis.UniversalClient{proxied, a, b}, "nodes 0 and 1 are the same server"},
	} {
		_, err := New(c.nodes)
		require.ErrorContains(t, err, c.text, what)
	}
	for _, s := range e {
		require.Zero(t, s.Calls("evalsha", "eval", "set"))
	}
}

// If the servers do not say who they are, New compares their addresses.
func TestNewComparesAddressesWhereINFOIsRefused(t *testing.T) {
	t.Parallel()
	e := start(t, 3)
	var nodes []redis.UniversalClient
	for _, s := range e {
		s.Do("ACL", "SETUSER", "default", "-info")
		nodes = append(nodes, clients(t, s.Addr())[0])
	}
	l, err := New(nodes)
	require.NoError(t, err)
	require.NoError(t, l.Close(within(t, generous)))
	nodes[2] = clients(t, e[1].Addr())[0]
	_, err = New(nodes)
	require.ErrorContains(t, err, "nodes 1 and 2 have the same address")
}

func TestNewRefusesBadOptions(t *testing.T) {
	t.Parallel()
	nodes := clients(t, "127.0.0.1:1")
	for text, o := range map[string]fencelock.Option{
		"NodeTimeout(0s)":  NodeTimeout(0),
		"NodeTimeout(5ns)": NodeTimeout(5), // the unit is missing
		"Tokens(nil)":      Tokens(nil),
		"TTL(1ms)":         fencelock.TTL(time.Millisecond),
		"option 0 is nil":  nil,
	} {
		_, err := New(nodes, o)
		require.ErrorContains(t, err, text)
	}
}

// Nodes that are down when the process starts must not keep it from starting.
func TestNewWithNodesThatAreDown(t *testing.T) {
	t.Parallel()
	e := start(t, 3)
	e[1].Kill()
	l := dial(t, e.addrs())
	release(t, acquire(t, l, "x"))
	e[2].Kill()
	_, err := l.TryAcquire(within(t, generous), "x")
	require.Error(t, err)
	require.NotErrorIs(t, err, fencelock.ErrHeld)
	require.ErrorContains(t, err, "1 of 3 nodes answered")
	for i := 1; i < 3; i++ {
		require.ErrorContains(t, err, fmt.Sprintf("node %d (%s): ", i, e[i].Addr()))
	}
	e[1].Restart()
	release(t, acquire(t, l, "x"))
	e[2].Restart() // so that Close need not wait for it
}

// A lock must not overwrite the token counter or the queue of another one.
func TestOnlyNamesOfOurOwnKeysAreRefused(t *testing.T) {
	t.Parallel()
	l := dial(t, start(t, 1).addrs())
	for _, f := range []func(context.Context, string, ...fencelock.Option) (fencelock.Lock, error){l.Acquire, l.TryAcquire} {
		for _, key := range slices.Concat(ownKeys("x")[1:], ownKeys("{tag}x")[1:]) {
			_, err := f(within(t, generous), strings.TrimPrefix(key, "fencelock/"))
			require.ErrorContains(t, err, "reserved")
		}
	}
	for _, name := range []string{"x:redlock", "x:state:redlock", "x:redlock:y"} {
		release(t, acquire(t, l, name))
	}
}

func TestPrefixMayHaveBraces(t *testing.T) {
	t.Parallel()
	addrs := start(t, 1).addrs()
	for _, prefix := range []string{"app{}/", "a{b", "{app}/"} {
		l, other := dial(t, addrs, fencelock.Prefix(prefix)), dial(t, addrs, fencelock.Prefix(prefix))
		lock := acquire(t, l, "x", fencelock.MinToken(clockNow()+hour))
		release(t, lock)
		require.Greater(t, acquire(t, other, "x").Token(), lock.Token())
	}
}

func TestNewAcceptsWrappersThatCannotBeCompared(t *testing.T) {
	t.Parallel()
	var nodes []redis.UniversalClient
	for _, c := range clients(t, start(t, 3).addrs()...) {
		nodes = append(nodes, uncomparable{UniversalClient: c})
	}
	require.NotPanics(t, func() { open(t, nodes) })
	_, err := New([]redis.UniversalClient{nodes[0], nodes[1], nodes[0]})
	require.ErrorContains(t, err, "nodes 0 and 2 are the same server")
}
