package redis_test

import (
	"fmt"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/redisnode"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/redis"
)

const retention = 10 * time.Minute // the default

// floors returns the keys of all floors.
func floors(s *testserver.Redis) (keys []string) {
	for _, key := range s.Do("KEYS", "*:floor:fencelock").([]any) {
		keys = append(keys, key.(string))
	}
	return keys
}

// stepBack sets the server's clock back, and waits until the server uses the new time.
func stepBack(t testing.TB, s *testserver.Redis, d time.Duration) {
	t.Helper()
	before := serverMicros(t, s)
	s.StepClock(-d)
	eventually(t, func() bool { return serverMicros(t, s) < before-d.Microseconds()/2 }, "the server's clock moves")
}

// forget lets all states expire, and then sets the clock back by a year.
func forget(t testing.TB, s *testserver.Redis) {
	t.Helper()
	stepClock(t, s, 8*day)
	// KEYS would hide expired keys that are still there, and the next step would bring them back.
	eventually(t, func() bool { return s.Do("DBSIZE") == int64(len(floors(s))) }, "only floors are left")
	stepBack(t, s, 365*day)
}

func timeLeft(s *testserver.Redis, key string) time.Duration {
	return time.Duration(s.Do("PTTL", key).(int64)) * time.Millisecond
}

func requireLeft(t testing.TB, s *testserver.Redis, key string, want time.Duration) {
	t.Helper()
	require.InDelta(t, want.Seconds(), timeLeft(s, key).Seconds(), 60, "seconds until %s expires", key)
}

// neighbour returns another name whose lock is in the same hash slot.
func neighbour(name string) string { return "{fencelock/" + name + "}neighbour" }

func TestNamesLeaveOneKeyForEachSlot(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	const names, goroutines = 40_000, 50
	lockAll := func(t *testing.T, client redis.Client, servers ...*testserver.Redis) {
		l := open(t, client)
		var all sync.WaitGroup
		for g := range goroutines {
			all.Go(func() {
				for i := g; i < names && !t.Failed(); i += goroutines {
					assert.NoError(t, testlock.Once(t.Context(), l, fmt.Sprint("order:", i)))
				}
			})
		}
		all.Wait()
		left := 0
		for _, s := range servers {
			stepClock(t, s, 15*time.Minute)
			left += len(s.Do("KEYS", "*").([]any))
		}
		t.Logf("%d names leave %d keys after 15 minutes", names, left)
		require.LessOrEqual(t, left, 16384)
	}
	t.Run("one server", func(t *testing.T) {
		s := testserver.StartRedis(t)
		lockAll(t, dial(t, s.Addr()), s)
	})
	t.Run("a cluster", func(t *testing.T) {
		c := testserver.RedisCluster(t)
		lockAll(t, dialCluster(t, c), c.Nodes...)
	})
}

// Each kind of grant must raise the floor, and each must exceed it.
func TestAForgottenNameGetsAGreaterTokenAfterTheClockHasGoneBack(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	l, other := open(t, dial(t, s.Addr())), open(t, dial(t, s.Addr()))
	handOver := func(name string, opts ...fencelock.Option) fencelock.Token {
		// A lock that has no state, and has not touched the floor.
		key := "fencelock/" + name
		s.Do("SET", key, strings.Repeat("a", 32)+":1:1", "PX", "60000")
		got := wants(t, s, other, name, opts...)
		require.NoError(t, l.Break(long(t), name, 1))
		lock := receive(t, got)
		release(t, lock)
		return lock.Token()
	}
	grants := map[string]func(name string) fencelock.Token{
		"alone":            func(name string) fencelock.Token { return cycle(t, l, name) },
		"shared":           func(name string) fencelock.Token { return cycle(t, l, name, fencelock.Shared()) },
		"handed over":      func(name string) fencelock.Token { return handOver(name) },
		"handed to reader": func(name string) fencelock.Token { return handOver(name, fencelock.Shared()) },
		"hash without counter": func(name string) fencelock.Token {
			s.Do("HSET", stateOf("fencelock/"+name), "reader", "x")
			return cycle(t, l, name)
		},
	}
	tokens, err := redis.NewTokens(dial(t, s.Addr()))
	require.NoError(t, err)
	grants["source"] = func(name string) fencelock.Token {
		next, nextErr := tokens.Next(long(t), name)
		require.NoError(t, nextErr)
		return next
	}

	last := make(map[string]fencelock.Token)
	for round := range 3 {
		if round > 0 {
			forget(t, s)
		}
		for name, grant := range grants {
			next := grant(name)
			require.Greater(t, next, last[name], "%s, round %d", name, round)
			last[name] = next
		}
	}
}

func TestMinTokenOfAForgottenNameIsNotAheadAfterTheClockHasGoneBack(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	l := open(t, dial(t, s.Addr()))
	a, b := cycle(t, l, "a"), cycle(t, l, "b")
	forget(t, s)
	require.Greater(t, cycle(t, l, "a", fencelock.MinToken(a)), a)
	require.Greater(t, cycle(t, l, "b", fencelock.MinToken(b), fencelock.Shared()), b)
}

// The floor remembers the tokens, so the state need not stay until the clock has reached them.
func TestAClockThatWasAheadKeepsNoStateForLonger(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	prefix := fencelock.Prefix("{one slot}")
	l, other := open(t, dial(t, s.Addr()), prefix, fencelock.TTL(day)), open(t, dial(t, s.Addr()), prefix)
	tokens, err := redis.NewTokens(dial(t, s.Addr()), prefix)
	require.NoError(t, err)
	stepClock(t, s, 365*day)
	ahead := cycle(t, l, "n")
	forget(t, s)

	outlasting := acquire(t, l, "outlasts its state")
	stepClock(t, s, 2*retention)
	release(t, outlasting)
	last := cycle(t, l, "alone", fencelock.MinToken(ahead))
	_, err = tokens.Next(long(t), "source")
	require.NoError(t, err)
	reader := acquire(t, l, "shared", fencelock.Shared())
	release(t, acquire(t, other, "shared", fencelock.Shared()))
	got := later(t, other, "shared")
	eventually(t, func() bool {
		lock, tryErr := l.TryAcquire(long(t), "shared", fencelock.Shared())
		if tryErr == nil {
			assert.NoError(t, lock.Release(long(t)))
		}
		return tryErr != nil
	}, "the writer keeps readers out")
	release(t, reader)
	release(t, receive(t, got))

	stepClock(t, s, 2*day) // the tombstone of a share lasts for its TTL
	require.ElementsMatch(t, floors(s), s.Do("KEYS", "*"))
	require.Greater(t, cycle(t, l, "alone"), last)
}

func TestMinTokenLiftsNoOtherName(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	l, other := open(t, dial(t, s.Addr())), open(t, dial(t, s.Addr()))
	ahead := fencelock.Token(serverMicros(t, s) + time.Hour.Microseconds())
	cycle(t, l, "n", fencelock.MinToken(ahead))
	cycle(t, l, "n", fencelock.Shared())
	lock := acquire(t, l, "n")
	got := wants(t, s, other, "n")
	release(t, lock)
	release(t, receive(t, got))
	require.LessOrEqual(t, int64(cycle(t, l, neighbour("n"))), serverMicros(t, s))
	require.Len(t, floors(s), 1, "both names have the same floor")
	requireLeft(t, s, stateOf("fencelock/n"), time.Hour+retention)
}

func TestStatusShowsNoFloor(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	l := open(t, dial(t, s.Addr()))
	cycle(t, l, "n")
	stepClock(t, s, 15*time.Minute)
	status, err := l.Status(long(t), "n")
	require.NoError(t, err)
	require.Equal(t, fencelock.Status{}, status)
}

func TestAFloorIsInTheSlotOfItsLock(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	for _, prefix := range []string{"fencelock/", "", "{app}/", "a{", "a{}", "a}"} {
		l := open(t, dial(t, s.Addr()), fencelock.Prefix(prefix))
		for _, name := range oddNames {
			s.Do("FLUSHALL")
			token := cycle(t, l, name)
			keys := floors(s)
			require.Len(t, keys, 1)
			require.Equal(t, redisnode.Slot(prefix+name), redisnode.Slot(keys[0]), "%q for %q", keys[0], prefix+name)
			require.Equal(t, token.String(), s.Do("GET", keys[0]))
			require.Equal(t, int64(-1), s.Do("PTTL", keys[0]))
		}
	}
}

func TestTheStateOutlastsARelease(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	l := open(t, dial(t, s.Addr()), fencelock.TTL(day))
	for _, held := range []time.Duration{retention / 2, 2 * retention} {
		for _, opts := range [][]fencelock.Option{nil, {fencelock.MinHold(day)}} {
			name := fmt.Sprint(held, len(opts))
			lock := acquire(t, l, name, opts...)
			stepClock(t, s, held)
			release(t, lock)
			requireLeft(t, s, stateOf("fencelock/"+name), retention)
			require.GreaterOrEqual(t, counter(t, s, "fencelock/"+name), int64(lock.Token()))
		}
	}

	// The floor does not know this token.
	lock := acquire(t, l, "ahead", fencelock.MinToken(fencelock.Token(serverMicros(t, s)+(20*time.Second).Microseconds())))
	stepClock(t, s, 2*retention)
	require.Equal(t, int64(0), s.Do("EXISTS", stateOf("fencelock/ahead")))
	stepBack(t, s, 2*retention+time.Hour)
	release(t, lock)
	requireLeft(t, s, stateOf("fencelock/ahead"), time.Hour+retention)
}

func TestOnlyAnExplicitRetentionShortensAnExpiry(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	key := stateOf("fencelock/n")
	use := func(want time.Duration, opts ...fencelock.Option) {
		t.Helper()
		l, other := open(t, dial(t, s.Addr()), opts...), open(t, dial(t, s.Addr()), opts...)
		for _, kind := range [][]fencelock.Option{nil, {fencelock.Shared()}} {
			lock := acquire(t, l, "n", kind...)
			got := wants(t, s, other, "n")
			release(t, lock)
			release(t, receive(t, got))
			requireLeft(t, s, key, want)
		}
		tokens, err := redis.NewTokens(dial(t, s.Addr()), opts...)
		require.NoError(t, err)
		_, err = tokens.Next(long(t), "n")
		require.NoError(t, err)
		requireLeft(t, s, tokenOf("n"), want)
	}
	use(retention)
	use(7*day, redis.Retention(7*day))
	use(7 * day)
	s.Do("HDEL", key, "counter")
	use(7 * day)
	use(retention, redis.Retention(retention))
}

// A crashed holder takes the queue with it, because those who wait may be frozen, too.
func TestTheQueueOfAForgottenHolderIsDropped(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	l := open(t, dial(t, s.Addr()))
	for i, opts := range [][]fencelock.Option{nil, {fencelock.Shared()}} {
		name := strconv.Itoa(i)
		s.Do("RPUSH", queueOf("fencelock/"+name), strings.Repeat("a", 32)+" reserve 30000 1 0 fencelock/frozen")
		acquire(t, l, name, opts...)
		require.Zero(t, queued(s, "fencelock/"+name))
	}
}

func TestATokenSourceWaitsWhileItsSlotMoves(t *testing.T) {
	t.Parallel()
	const key = "fencelock/n"
	c := testserver.RedisCluster(t)
	tokens, err := redis.NewTokens(dialCluster(t, c))
	require.NoError(t, err)
	_, err = tokens.Next(long(t), neighbour("n"))
	require.NoError(t, err)
	from := c.Node(key)
	finish := c.BeginMove(key, from, otherNode(c, key))
	done, ctx := make(chan error, 1), long(t)
	go func() {
		_, nextErr := tokens.Next(ctx, "n")
		done <- nextErr
	}()
	eventually(t, func() bool {
		var n int
		_, _ = fmt.Sscanf(from.Info("errorstats")["errorstat_TRYAGAIN"], "count=%d", &n)
		return n > 10 || len(done) > 0
	}, "it asks more often than the client does")
	finish()
	require.NoError(t, <-done)
}
