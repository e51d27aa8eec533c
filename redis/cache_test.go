package redis_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/jobtest"
	"github.com/fencelock/fencelock/redis"
)

const billingName, billingKey = "{login:billing}", "{login:billing}:value"

// fetches returns a fetcher whose value is valid for d.
func fetches(value string, d time.Duration) fetcher {
	return func(context.Context) (string, time.Time, error) { return value, time.Now().Add(d), nil }
}

func TestTheExampleOfSetExLogsInOnce(t *testing.T) {
	s := testserver.StartRedis(t)
	t.Setenv("REDIS_ADDR", s.Addr())
	require.Equal(t, "logging in\nusing secret\nusing secret\n", testlock.Printed(t, ExampleFence_SetEx))
	requireExpiry(t, s, billingKey, time.Hour-time.Minute)
}

func TestTheCacheSurvivesEveryPause(t *testing.T) {
	t.Parallel()
	addr := testserver.StartRedis(t).Addr()
	ctx, admin := t.Context(), dial(t, addr)
	var mu sync.Mutex
	var returned []string
	reset := func() error {
		mu.Lock()
		defer mu.Unlock()
		returned = nil
		return admin.Del(ctx, billingKey).Err()
	}
	type state struct {
		Value    string
		Expires  bool
		Replaced bool // a caller has got another value than the cached one
	}
	read := func() (state, error) {
		mu.Lock()
		defer mu.Unlock()
		value, err := admin.Get(ctx, billingKey).Result()
		if err != nil && !errors.Is(err, goredis.Nil) {
			return state{}, err
		}
		left, err := admin.PTTL(ctx, billingKey).Result()
		replaced := slices.ContainsFunc(returned, func(got string) bool { return got != value })
		return state{value, left > 0, replaced}, err
	}
	job := func(fresh string) jobtest.Job {
		return func(ctx context.Context, p *jobtest.Process) error {
			client := goredis.NewClient(&goredis.Options{Addr: addr, Dialer: p.DialContext, ReadTimeout: patience})
			defer client.Close()
			fence, err := redis.NewFence(client)
			if err != nil {
				return err
			}
			fetch := func(ctx context.Context) (string, time.Time, error) {
				return fresh, time.Now().Add(day), p.Call(ctx, func() error { return nil })
			}
			value, err := cached(ctx, p.Locker(), fence, "billing", fetch)
			if err != nil {
				return err
			}
			mu.Lock()
			defer mu.Unlock()
			returned = append(returned, value)
			return nil
		}
	}
	jobtest.Run(t, reset, read, job("one"), job("another"))
}

func TestTheCacheStoresNoFailure(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	client := dial(t, s.Addr())
	l, f := open(t, client, fencelock.TTL(time.Hour)), newFence(t, client)
	fails := func(context.Context) (string, time.Time, error) {
		return "partial", time.Now().Add(day), errors.New("the service is down")
	}
	noExpiry := func(context.Context) (string, time.Time, error) { return "x", time.Time{}, nil }
	for _, c := range []struct {
		service string
		fetch   fetcher
		want    string
	}{
		{"", fetches("x", day), "no name"},
		{"billing", fails, "the service is down"},
		{"billing", fetches("", day), "empty value"},
		{"billing", fetches("x", 30*time.Second), "at least 1ms"},
		{"billing", noExpiry, "at least 1ms"},
	} {
		value, err := cached(long(t), l, f, c.service, c.fetch)
		require.ErrorContains(t, err, c.want)
		require.Empty(t, value)
		require.Empty(t, s.Do("KEYS", "*:value"))
	}

	s.Do("HSET", billingKey, "field", "1")
	_, err := cached(long(t), l, f, "billing", fetches("x", day))
	require.ErrorContains(t, err, "WRONGTYPE", "a read that fails is no miss")
}

func TestAHolderThatLostItsLockDoesNotReplaceTheCachedValue(t *testing.T) {
	t.Parallel()
	s, ctx := testserver.StartRedis(t), long(t)
	client, ttl := dial(t, s.Addr()), fencelock.TTL(time.Hour)
	// With a Holder, an early renewal could find the loss before the write reaches the fence.
	l := open(t, client, ttl, fencelock.Holder(""))
	successor, f := open(t, client, ttl), newFence(t, client)
	value, err := cached(ctx, l, f, "billing", func(context.Context) (string, time.Time, error) {
		s.Do("DEL", "fencelock/"+billingName)
		_, failure := cached(ctx, successor, f, "billing", fetches("new", time.Hour))
		return "late", time.Now().Add(day), failure
	})
	require.ErrorIs(t, err, fencelock.ErrStale)
	require.Empty(t, value)
	require.Equal(t, "new", s.Do("GET", billingKey))
	requireExpiry(t, s, billingKey, time.Hour-time.Minute)
}

func TestConcurrentWorkersFetchOnceForEachExpiry(t *testing.T) {
	t.Parallel()
	c, ctx := testserver.RedisCluster(t), bulk(t)
	var lockers []fencelock.Locker
	var fences []*redis.Fence
	for range 3 {
		client := dialCluster(t, c)
		lockers = append(lockers, open(t, client, fencelock.TTL(time.Hour)))
		fences = append(fences, newFence(t, client))
	}
	for _, service := range []string{"billing", "}odd{"} {
		var logins atomic.Int64
		fetch := func(context.Context) (string, time.Time, error) {
			return fmt.Sprint(logins.Add(1)), time.Now().Add(day), nil
		}
		for _, want := range []string{"1", "2"} {
			got := make([]string, 30)
			require.NoError(t, burst(len(got), func(i int) (err error) {
				got[i], err = cached(ctx, lockers[i%3], fences[i%3], service, fetch)
				return err
			})())
			require.Equal(t, slices.Repeat([]string{want}, len(got)), got)
			key := "{login:" + service + "}:value"
			require.EqualValues(t, 1, c.Node(key).Do("PEXPIRE", key, "0"))
		}
	}
}
