package compat

import (
	"context"
	"errors"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/compat/harness"
	"github.com/fencelock/fencelock/internal/test/compat/peer"
	"github.com/fencelock/fencelock/internal/test/testargs"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/redis"
)

// Processes of the last release count with Get and Set, and the present code with GetAll and SetEx.
func TestOldAndNewCallsOnRedisShareCounters(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	binary := program.Build(t)
	for name, run := range map[string]func(*testing.T, counters){
		"EachShutsOutTheOther": shutOutEachOther, "SumsAreExact": countTogether,
	} {
		for kind, opts := range map[string][]fencelock.Option{"": nil, ",Prunable": {redis.Prunable()}} {
			t.Run(name+kind, func(t *testing.T) {
				c := peer.Config{Kind: "redis", Addrs: []string{testserver.StartRedis(t).Addr()}}
				client := goredis.NewClient(&goredis.Options{Addr: c.Addrs[0], ReadTimeout: time.Minute})
				t.Cleanup(func() { _ = client.Close() })
				fence, err := redis.NewFence(client, opts...)
				require.NoError(t, err)
				run(t, counters{
					client: client, fence: fence, names: []string{"a", "b"},
					old: []harness.Process{harness.StartOld(t, binary, c), harness.StartOld(t, binary, c)},
				})
			})
		}
	}
}

// counters has a counter and an old process for each name.
type counters struct {
	client *goredis.Client
	fence  *redis.Fence
	names  []string
	old    []harness.Process
}

func (c counters) key(i int) string { return c.names[i] + ":count" }

func shutOutEachOther(t *testing.T, c counters) {
	ctx := testlock.Long(t)
	for i, name := range c.names {
		token := fencelock.Token(10 * (i + 1))
		c.old[i].Do(t, peer.Increment, name, token)
		_, err := c.fence.GetAll(ctx, c.names, []fencelock.Token{token - 1, token - 1})
		testargs.RequireStale(t, err, name)
		testargs.RequireStale(t, c.fence.SetEx(ctx, name, token-1, c.key(i), 0, time.Hour), name)

		values, err := c.fence.GetAll(ctx, c.names, []fencelock.Token{token + 1, token + 1}, c.key(i))
		require.NoError(t, err)
		require.Equal(t, []any{"1"}, values)
		for _, each := range c.names {
			c.old[i].Refuses(t, peer.Increment, each, token)
		}

		require.NoError(t, c.fence.SetEx(ctx, name, token+2, c.key(i), 2, time.Hour))
		c.old[i].Refuses(t, peer.Increment, name, token+1)
		c.old[i].Refuses(t, peer.WriteOnce, name, token+2)
	}
}

// countTogether lets every worker release its locks before it counts, as if it had lost them. So
// only the fence keeps an update from being lost.
func countTogether(t *testing.T, c counters) {
	const rounds, workers = 200, 3
	l, err := redis.New(c.client)
	locker, ctx := testlock.Open(t, l, err), testlock.Bulk(t)
	var byOld, byPresent [2]atomic.Int64
	var running sync.WaitGroup
	repeat := func(job func() error) {
		running.Go(func() {
			for range rounds {
				if failure := job(); !errors.Is(failure, fencelock.ErrStale) && !assert.NoError(t, failure) {
					return
				}
			}
		})
	}
	for range workers {
		repeat(func() error { return c.incrementAll(ctx, locker, byPresent[:]) })
		for i := range c.names {
			repeat(func() error { return c.incrementInOld(i, &byOld[i]) })
		}
	}
	running.Wait()
	require.NoError(t, c.incrementAll(ctx, locker, byPresent[:]), "nobody overtakes the last job")
	for i := range c.names {
		require.NoError(t, c.incrementInOld(i, &byOld[i]))
		old, present := byOld[i].Load(), byPresent[i].Load()
		t.Logf("%s: %d old and %d present writes", c.key(i), old, present)
		require.Equal(t, strconv.FormatInt(old+present, 10), c.client.Get(ctx, c.key(i)).Val())
	}
}

func (c counters) incrementInOld(i int, written *atomic.Int64) error {
	var token fencelock.Token
	for _, op := range []peer.Op{peer.Acquire, peer.Release, peer.Increment} {
		reply := c.old[i].Call(peer.Request{Op: op, Name: c.names[i], Token: token})
		switch {
		case reply.Err == peer.Stale:
			return fencelock.ErrStale
		case reply.Err != "":
			return errors.New(reply.Err)
		case op == peer.Acquire:
			token = reply.Token
		}
	}
	written.Add(1)
	return nil
}

func (c counters) incrementAll(
	ctx context.Context, locker fencelock.Locker, written []atomic.Int64,
) error {
	var tokens []fencelock.Token
	err := fencelock.WithLocks(ctx, locker, c.names, func(_ context.Context, got []fencelock.Token) error {
		tokens = append(tokens, got...)
		return nil
	})
	if err != nil {
		return err
	}
	values, err := c.fence.GetAll(ctx, c.names, tokens, c.key(0), c.key(1))
	if err != nil {
		return err
	}
	for i, name := range c.names {
		var n int
		if values[i] != nil {
			if n, err = strconv.Atoi(values[i].(string)); err != nil {
				return err
			}
		}
		if err = c.fence.SetEx(ctx, name, tokens[i], c.key(i), n+1, time.Hour); err != nil {
			return err
		}
		written[i].Add(1)
	}
	return nil
}
