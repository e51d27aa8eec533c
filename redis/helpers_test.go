package redis_test

import (
	"context"
	"strconv"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/redis"
)

const day = 24 * time.Hour

// See package testlock.
var (
	long       = testlock.Long
	acquire    = testlock.Acquire
	try        = testlock.Try
	release    = testlock.Release
	cycle      = testlock.Cycle
	receive    = testlock.Receive
	eventually = testlock.Eventually
)

// open returns a Locker that is closed with the test.
func open(t testing.TB, client redis.Client, opts ...fencelock.Option) *redis.Locker {
	t.Helper()
	l, err := redis.New(client, opts...)
	return testlock.Open(t, l, err)
}

// wants calls Acquire in the background and returns when it is in the server's queue.
func wants(t testing.TB, s *testserver.Redis, l fencelock.Locker, name string, opts ...fencelock.Option) <-chan result {
	t.Helper()
	return testlock.Want(t, func() int { return waiting(s, "fencelock/"+name) }, l, name, opts...)
}

type result = testlock.Result

// stateOf and queueOf return the documented names of a lock's other keys.
func stateOf(key string) string { return "fencelock/{" + key + "}:state:fencelock" }
func queueOf(key string) string { return "fencelock/{" + key + "}:queue:fencelock" }

func queued(s *testserver.Redis, key string) int { return int(s.Do("LLEN", queueOf(key)).(int64)) }

// waiting counts the attempts in the queue. One whose subscription was slow has two entries.
func waiting(s *testserver.Redis, key string) int {
	attempts := make(map[string]bool)
	for _, entry := range s.Do("LRANGE", queueOf(key), "0", "-1").([]any) {
		attempt, _, _ := strings.Cut(entry.(string), " ")
		attempts[attempt] = true
	}
	return len(attempts)
}

func counter(t testing.TB, s *testserver.Redis, key string) int64 {
	t.Helper()
	c, _ := s.Do("HGET", stateOf(key), "counter").(string)
	n, err := strconv.ParseInt(c, 10, 64)
	require.NoError(t, err)
	return n
}

// serverMicros is the server's clock.
func serverMicros(t testing.TB, s *testserver.Redis) int64 {
	t.Helper()
	now := s.Do("TIME").([]any)
	sec, err := strconv.ParseInt(now[0].(string), 10, 64)
	require.NoError(t, err)
	us, err := strconv.ParseInt(now[1].(string), 10, 64)
	require.NoError(t, err)
	return sec*1_000_000 + us
}

// stepClock also waits until the server uses the new time, because Valkey reads the clock only ten times a second.
func stepClock(t testing.TB, s *testserver.Redis, d time.Duration) {
	t.Helper()
	expected := serverMicros(t, s) + d.Microseconds()
	s.StepClock(d)
	eventually(t, func() bool { return serverMicros(t, s) >= expected }, "the server's clock moves")
}

// bulk is long for a ctx that hundreds of calls share, so that several stalls may fall into it.
func bulk(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	t.Cleanup(cancel)
	return ctx
}

// rounds returns how often a test repeats its steps.
func rounds(short, full int) int {
	if testing.Short() {
		return short
	}
	return full
}

// later calls Acquire in the background.
func later(t testing.TB, l fencelock.Locker, name string, opts ...fencelock.Option) <-chan result {
	got, ctx := make(chan result, 1), long(t)
	go func() {
		lock, err := l.Acquire(ctx, name, opts...)
		got <- result{Lock: lock, Err: err}
	}()
	return got
}

// sluggish is a hook that makes each script take so long that it may have been sent twice. The
// release of a lock that was granted like this leaves a tombstone.
func sluggish(ctx context.Context, _ []goredis.Cmder, next func(context.Context) error) error {
	time.Sleep(35 * time.Millisecond)
	return next(ctx)
}

// patience is the timeout of our clients. With the 5 s of go-redis, a stall would make them send a
// request again, which changes what the tests count.
const patience = 30 * time.Second

func patient(o *goredis.Options) { o.ReadTimeout, o.DialTimeout = patience, patience }

// defaultTimeouts undoes patient, for tests in which the client has to give up by itself.
func defaultTimeouts(o *goredis.Options) { o.ReadTimeout, o.DialTimeout = 0, 0 }

// requireRenewal triggers one renewal of a lock, and waits until s has run it. The lock needs a TTL
// of an hour. It must have no Holder, or an early renewal may be under way.
func requireRenewal(t *testing.T, s *testserver.Redis, lock fencelock.Lock) {
	t.Helper()
	const left = 30 * time.Minute
	key := "fencelock/" + lock.Name()
	s.Do("PEXPIRE", key, strconv.FormatInt(left.Milliseconds(), 10))
	lease.RenewNow(lock)
	eventually(t, func() bool { return lock.Err() != nil || timeLeft(s, key) > left }, "renewed or lost")
	require.NoError(t, lock.Err())
}
