package redis_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync/atomic"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/redis"
)

// serverError is an error of the server as go-redis returns it.
type serverError string

func (e serverError) Error() string { return string(e) }
func (serverError) RedisError()     {}

// fault is what happens to a request. send sends it, and the result replaces its replies unless it is nil.
type fault func(send func() error) error

func refusedWith(text string) fault { return func(func() error) error { return serverError(text) } }

var faults = map[string]fault{
	"an error of a proxy": refusedWith("ERR Connection timed out"),
	"ASK":                 refusedWith("ASK 1 127.0.0.1:1"),
	"a lost reply":        func(send func() error) error { _ = send(); return io.ErrUnexpectedEOF },
	"a lost reply and the client's retry": func(send func() error) error {
		_ = send()
		return send()
	},
}

// trial is one run of a story, in which one request of the Locker l fails.
type trial struct {
	*testing.T
	s        *testserver.Redis
	l, other *redis.Locker
	name     string
}

// acquire allows for one error, which must not pass for a refusal.
func (x trial) acquire(opts ...fencelock.Option) <-chan result {
	got, ctx := make(chan result, 1), long(x)
	go func() {
		lock, err := x.l.Acquire(ctx, x.name, opts...)
		if err != nil && !errors.Is(err, fencelock.ErrHeld) {
			lock, err = x.l.Acquire(ctx, x.name, opts...)
		}
		got <- result{Lock: lock, Err: err}
	}()
	return got
}

// release allows for one error, which must not pass for a loss. The second call waits for the repetition.
func (x trial) release(lock fencelock.Lock) {
	x.Helper()
	require.NotErrorIs(x, lock.Release(long(x)), fencelock.ErrLost)
	release(x, lock)
}

func (x trial) waitInQueue(opts ...fencelock.Option) {
	lock := acquire(x, x.other, x.name)
	got := x.acquire(opts...)
	eventually(x, func() bool { return queued(x.s, "fencelock/"+x.name) > 0 }, "it queues")
	release(x, lock)
	next := receive(x, got)
	require.Greater(x, next.Token(), lock.Token())
	x.release(next)
}

func (x trial) handOver(opts ...fencelock.Option) {
	lock := receive(x, x.acquire(opts...))
	got := later(x, x.other, x.name)
	eventually(x, func() bool { return queued(x.s, "fencelock/"+x.name) > 0 }, "the other one queues")
	require.Empty(x, got, "two holders")
	x.release(lock)
	next := receive(x, got)
	require.Greater(x, next.Token(), lock.Token())
	release(x, next)
}

var stories = map[string]func(x trial){
	"a holder hands over":        func(x trial) { x.handOver() },
	"the last reader hands over": func(x trial) { x.handOver(fencelock.Shared()) },
	"a writer waits":             func(x trial) { x.waitInQueue() },
	"a reader waits":             func(x trial) { x.waitInQueue(fencelock.Shared()) },
	"a renewal": func(x trial) {
		lock := receive(x, x.acquire())
		eventually(x, func() bool {
			lease.RenewNow(lock) // again and again, because one renewal may fail
			st, err := x.other.Status(long(x), x.name)
			return err == nil && st.Holder != ""
		}, "it is renewed")
		x.release(lock)
	},
	"MinHold": func(x trial) {
		lock := receive(x, x.acquire(fencelock.MinHold(time.Hour)))
		x.release(lock)
		require.Greater(x, x.s.Do("PTTL", "fencelock/"+x.name), (50 * time.Minute).Milliseconds())
		require.NoError(x, x.other.Break(long(x), x.name, lock.Token()))
	},
}

// Whichever request fails, nobody is told of a loss, and nothing stays until its TTL is over.
func TestEachRequestFailsInTurn(t *testing.T) {
	t.Parallel()
	for name, story := range stories {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := testserver.StartRedis(t)
			other := open(t, dial(t, s.Addr()))
			for what, happens := range faults {
				// How often a waiter polls depends on timing, so there is a limit.
				for n, struck := int32(1), true; struck && n <= 10; n++ {
					t.Run(fmt.Sprint(what, " at ", n), func(t *testing.T) {
						var requests atomic.Int32
						client := dial(t, s.Addr())
						client.AddHook(around(func(ctx context.Context, cmds []goredis.Cmder, next func(context.Context) error) error {
							if requests.Add(1) != n {
								return next(ctx)
							}
							err := happens(func() error { return next(ctx) })
							for _, cmd := range cmds {
								cmd.SetErr(err)
							}
							return err
						}))
						l := open(t, client, fencelock.TTL(5*time.Minute))
						story(trial{T: t, s: s, l: l, other: other, name: t.Name()})
						require.NoError(t, l.Close(long(t)))
						key := "fencelock/" + t.Name()
						require.Equal(t, int64(0), s.Do("EXISTS", key, queueOf(key)))
						struck = requests.Load() >= n
					})
				}
			}
		})
	}
}

// The holder finishes before its next renewal, so only the release can tell it.
func TestReleaseReportsAGrantThatTheServerHasLost(t *testing.T) {
	t.Parallel()
	pair := testserver.RedisPair(t)
	p := testserver.NewProxy(t, pair.Primary.Addr())
	// With a holder's text, the first renewal would come after 100 ms.
	l, other := open(t, dial(t, p.Addr()), fencelock.TTL(time.Hour), fencelock.Holder("")), open(t, dial(t, pair.Replica.Addr()))
	names := []string{"taken", "taken and released", "released often"}
	for _, name := range names {
		cycle(t, l, name)
	}
	pair.WaitSynced()
	pair.Link.Cut()
	var lost []fencelock.Lock
	for _, name := range append(names, "new") {
		lost = append(lost, acquire(t, l, name))
	}
	pair.Promote()
	p.Retarget(pair.Replica.Addr())
	acquire(t, other, "taken")
	acquire(t, other, "new")
	cycle(t, other, "taken and released")
	for range 40 {
		cycle(t, other, "released often")
	}
	for _, lock := range lost {
		require.ErrorIs(t, lock.Release(long(t)), fencelock.ErrLost, lock.Name())
	}

	err := fencelock.WithLock(long(t), l, "restart", func(context.Context, fencelock.Token) error {
		pair.Replica.Do("FLUSHALL") // as a restart without persistence
		acquire(t, other, "restart")
		return nil
	})
	require.ErrorIs(t, err, fencelock.ErrLost)
}

func TestARepeatedReleaseIsRecognisedAfterOtherHolders(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	p := testserver.NewRedisProxy(t, s.Addr())
	l, other := open(t, dial(t, p.Addr()), fencelock.Holder("")), open(t, dial(t, s.Addr()))
	cycle(t, l, "n") // loads the scripts
	lock := acquire(t, l, "n")
	releases := p.Record(testserver.Named("EVALSHA"))
	release(t, lock)
	again := func() any {
		reply, err := releases.Replay(releases.Len() - 1)
		require.NoError(t, err)
		return reply
	}
	for range 31 {
		cycle(t, other, "n")
	}
	require.Equal(t, "released", again())
	cycle(t, other, "n")
	require.Equal(t, "gone", again(), "the list has a limit, and what it does not show counts as lost")
}

func TestTheDocumentedSettingsSurviveACrash(t *testing.T) {
	t.Parallel()
	s := testserver.StartDurableRedis(t)
	client := dial(t, s.Addr())
	l, f := open(t, client, fencelock.TTL(time.Hour)), newFence(t, client)
	lock := acquire(t, l, "n")
	require.NoError(t, f.Set(long(t), "n", 34, "data", "x"))
	s.Kill()
	s.Restart()
	_, err := open(t, dial(t, s.Addr())).TryAcquire(long(t), "n")
	require.ErrorIs(t, err, fencelock.ErrHeld)
	stale(t, f.Set(long(t), "n", 33, "data", "late"), 33, 34)
	release(t, lock)
}

// A block of tokens reaches back in time, but a single token does not.
func TestWithoutPassesTokensRiseAcrossTwoPrimaries(t *testing.T) {
	t.Parallel()
	var lockers []*redis.Locker
	for range 2 {
		lockers = append(lockers, open(t, dial(t, testserver.StartRedis(t).Addr()), fencelock.Passes(0)))
	}
	var last fencelock.Token
	for i := range 40 {
		next := cycle(t, lockers[i/2%2], "n")
		require.Greater(t, next, last)
		last = next
	}
}
