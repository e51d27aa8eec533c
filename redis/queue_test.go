package redis_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/redis"
)

func TestReleaseGrantsToTheNextInOrder(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	holder := open(t, dial(t, s.Addr()))
	lock := acquire(t, holder, "n")
	var waiters []<-chan result
	for range 5 {
		waiters = append(waiters, wants(t, s, open(t, dial(t, s.Addr())), "n"))
	}
	last := lock.Token()
	for _, got := range waiters {
		release(t, lock)
		value, _ := s.Do("GET", "fencelock/n").(string)
		require.Regexp(t, `^[0-9a-f]{32}:\d+:\d+(:.*)?\+$`, value, "the release itself has granted it")
		lock = receive(t, got)
		require.Greater(t, lock.Token(), last)
		require.Greater(t, lock.Valid(), time.Second)
		last = lock.Token()
	}
	release(t, lock)
	require.Nil(t, s.Do("GET", "fencelock/n"))
}

func TestLostMessageCostsOnePoll(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	p := testserver.NewProxy(t, s.Addr())
	holder := open(t, dial(t, s.Addr()))
	waiter := open(t, split{dial(t, s.Addr()), dial(t, p.Addr())})
	lock := acquire(t, holder, "n", fencelock.TTL(20*time.Second))
	got := wants(t, s, waiter, "n", fencelock.TTL(20*time.Second))
	p.Drop(testserver.ToClient)
	release(t, lock)
	require.NotNil(t, s.Do("GET", "fencelock/n"), "granted: the server believes that it was heard")
	start := time.Now()
	next := receive(t, got)
	require.Less(t, time.Since(start), 10*time.Second, "a bounded poll, not a TTL")
	p.Heal()
	release(t, next)
}

// split sends its commands one way and subscribes another way.
type split struct {
	*goredis.Client
	ear *goredis.Client
}

func (s split) Subscribe(ctx context.Context, channels ...string) *goredis.PubSub {
	return s.ear.Subscribe(ctx, channels...)
}

// The lock is released between the refusal and the subscription.
func TestReleaseBeforeTheSubscriptionIsNotMissed(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	p := testserver.NewRedisProxy(t, s.Addr())
	holder, l := open(t, dial(t, s.Addr())), open(t, dial(t, p.Addr()))
	lock := acquire(t, holder, "n")
	trap := p.Hold(testserver.Named("SUBSCRIBE"))
	got := make(chan result, 1)
	go func() {
		lock, err := l.Acquire(context.Background(), "n")
		got <- result{Lock: lock, Err: err}
	}()
	trap.Wait()
	release(t, lock)
	trap.Release()
	release(t, receive(t, got))
}

// A wait may be shorter than it takes to subscribe, for example over TLS to a distant region.
func TestShortWaitsNeedNoSubscription(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	p := testserver.NewProxy(t, s.Addr())
	p.Drop(testserver.Both)
	lock := acquire(t, open(t, dial(t, s.Addr())), "taken")
	unanswered := func(err error) bool {
		return errors.Is(err, context.DeadlineExceeded) && !errors.Is(err, fencelock.ErrHeld)
	}
	// A busy machine may not answer in time. Each try has a new Locker, because the old one soon gives up subscribing.
	for i := 0; ; i++ {
		require.Less(t, i, 5, "the server never answers within the wait")
		s.Do("PING") // so that one stall of the server costs one try
		l := open(t, split{dial(t, s.Addr()), dial(t, p.Addr())})
		_, err := l.Acquire(long(t), "taken", fencelock.Wait(300*time.Millisecond))
		if unanswered(err) {
			continue
		}
		require.ErrorIs(t, err, fencelock.ErrHeld)
		free, err := l.Acquire(long(t), fmt.Sprint("free", i), fencelock.Wait(600*time.Millisecond))
		if unanswered(err) {
			continue
		}
		require.NoError(t, err)
		release(t, free)
		break
	}
	p.Cut() // or Close would wait for the client's timeouts
	release(t, lock)
}

func TestDeadWaitersAreSkippedAtOnce(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	holder := open(t, dial(t, s.Addr()))
	lock := acquire(t, holder, "n")
	var dead []*testserver.Worker
	for i := range 3 {
		dead = append(dead, testserver.StartWorker(t, "hold", s.Addr(), "n", "30s"))
		eventually(t, func() bool { return waiting(s, "fencelock/n") == i+1 }, "the waiter queues")
	}
	got := wants(t, s, open(t, dial(t, s.Addr())), "n")
	for _, w := range dead {
		w.Kill()
	}
	eventually(t, func() bool { return len(s.Do("PUBSUB", "CHANNELS").([]any)) == 1 }, "the server has noticed")
	start := time.Now()
	release(t, lock)
	next := receive(t, got)
	require.Less(t, time.Since(start), 10*time.Second)
	require.Greater(t, next.Token(), lock.Token())
	release(t, next)
	require.Zero(t, queued(s, "fencelock/n"))
}

func TestStoppedWaiterCostsItsTTL(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	const ttl = 2 * time.Second
	holder := open(t, dial(t, s.Addr()))
	lock := acquire(t, holder, "n")
	stopped := testserver.StartWorker(t, "hold", s.Addr(), "n", ttl.String())
	eventually(t, func() bool { return queued(s, "fencelock/n") == 1 }, "the waiter queues")
	got := wants(t, s, open(t, dial(t, s.Addr())), "n")
	stopped.Pause()
	start := time.Now()
	release(t, lock)
	next := receive(t, got)
	require.Less(t, time.Since(start), ttl+10*time.Second)
	require.Greater(t, time.Since(start), ttl/2, "the stopped one is still subscribed, so it has had it")

	// It wakes to a grant message of a lock that it has no more.
	stopped.Resume()
	_, err := stopped.TryLine(ttl)
	require.Error(t, err, "two holders")
	require.NoError(t, next.Err())
	release(t, next)
	require.NotEmpty(t, stopped.Line(), "now it has it")
	stopped.Wait()
}

func TestACrashedHolderCostsItsTTL(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	w := testserver.StartWorker(t, "hold", s.Addr(), "n", "30s")
	w.Line()
	first := wants(t, s, open(t, dial(t, s.Addr())), "n")
	second := wants(t, s, open(t, dial(t, s.Addr())), "n")
	w.Kill()
	require.Empty(t, first, "the TTL is not over")
	require.Empty(t, second, "the TTL is not over")
	stepClock(t, s, 31*time.Second)
	start := time.Now()
	for range 2 {
		var r result
		select {
		case r = <-first:
		case r = <-second:
		}
		require.NoError(t, r.Err)
		time.Sleep(20 * time.Millisecond)
		require.Empty(t, first, "two holders")
		require.Empty(t, second, "two holders")
		release(t, r.Lock)
	}
	require.Less(t, time.Since(start), 20*time.Second)
}

// The holder and five processes behind it are stopped. The next process waits for one TTL, not for six.
func TestFrozenProcessesCostOneTTLTogether(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	const ttl = 30 * time.Second
	var frozen []*testserver.Worker
	for i := range 6 {
		frozen = append(frozen, testserver.StartWorker(t, "hold", s.Addr(), "n", ttl.String()))
		if i == 0 {
			frozen[0].Line()
		}
		eventually(t, func() bool { return waiting(s, "fencelock/n") == i }, "the others queue")
	}
	got := wants(t, s, open(t, dial(t, s.Addr())), "n")
	for _, w := range frozen {
		w.Pause()
	}
	stepClock(t, s, ttl+time.Second)
	start := time.Now()
	lock := receive(t, got)
	t.Logf("after %v", time.Since(start))
	require.Less(t, time.Since(start), ttl/2)
	release(t, lock)
}

func TestScriptsOfAHandOff(t *testing.T) {
	s := testserver.StartRedis(t)
	const processes, each = 20, 25
	var all sync.WaitGroup
	begin := s.Calls("EVALSHA", "EVAL")
	for range processes {
		l := open(t, dial(t, s.Addr()), fencelock.Passes(0))
		all.Go(func() {
			for range each {
				lock, err := l.Acquire(context.Background(), "n")
				if err == nil {
					err = lock.Release(context.Background())
				}
				if err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	all.Wait()
	scripts := float64(s.Calls("EVALSHA", "EVAL") - begin)
	t.Logf("%.2f scripts a hand-off", scripts/(processes*each))
	require.LessOrEqual(t, scripts/(processes*each), 3.0)
}

// A waiter that leaves gives up its place, and the lock if it comes too late.
func TestWaiterThatLeavesHoldsUpNobody(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	holder, leaver := open(t, dial(t, s.Addr())), open(t, dial(t, s.Addr()))
	for i := range 50 {
		name := fmt.Sprint("n", i)
		lock := acquire(t, holder, name)
		ctx, cancel := context.WithCancel(long(t))
		left := make(chan result, 1)
		go func() {
			lock, err := leaver.Acquire(ctx, name)
			left <- result{Lock: lock, Err: err}
		}()
		eventually(t, func() bool { return queued(s, "fencelock/"+name) == 1 }, "the waiter queues")
		go cancel() // at the same time as the grant
		release(t, lock)
		if r := <-left; r.Err == nil {
			release(t, r.Lock)
		} else {
			require.ErrorIs(t, r.Err, context.Canceled)
		}
		start := time.Now()
		release(t, acquire(t, holder, name))
		require.Less(t, time.Since(start), 10*time.Second, "well below the TTL")
	}
	eventually(t, func() bool {
		for i := range 50 {
			if queued(s, fmt.Sprint("fencelock/n", i)) > 0 {
				return false
			}
		}
		return true
	}, "nobody queues")
}

// Whatever the server's latest reply to a waiter is, a copy of an earlier request may still arrive.
func TestAWaiterRemembersThatACopyMayArrive(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	p := testserver.NewProxy(t, s.Addr())
	acquire(t, open(t, dial(t, s.Addr())), "n")
	p.Delay(testserver.ToClient, 50*time.Millisecond, 0)
	l := open(t, split{dial(t, p.Addr()), dial(t, s.Addr())})
	got := wants(t, s, l, "n")
	entry := s.Do("LINDEX", queueOf("fencelock/n"), "0").(string)
	before := s.Calls("EVALSHA", "EVAL")
	wake := func() { s.Do("PUBLISH", strings.Fields(entry)[5], entry[:32]) } // instead of waiting for its poll
	wake()
	eventually(t, func() bool { return s.Calls("EVALSHA", "EVAL") > before }, "it asks again, so the slow reply has arrived")
	p.Delay(testserver.ToClient, 0, 0)
	s.Do("SET", "fencelock/n", "somebody") // who knows no queue
	wake()
	note := strings.Replace(stateOf("fencelock/n"), "state", entry[:32], 1)
	eventually(t, func() bool { return s.Do("EXISTS", note) == int64(1) }, "the attempt is cancelled")
	s.Do("DEL", "fencelock/n")
	release(t, receive(t, got))
}

func TestAWaiterCanLeaveAFullServer(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	lock := acquire(t, open(t, dial(t, s.Addr())), "n")
	l := open(t, dial(t, s.Addr()))
	ctx, cancel := context.WithCancel(long(t))
	left := make(chan error, 1)
	go func() {
		_, err := l.Acquire(ctx, "n")
		left <- err
	}()
	eventually(t, func() bool { return queued(s, "fencelock/n") == 1 }, "the waiter queues")
	s.Do("CONFIG", "SET", "maxmemory", "1")
	cancel()
	require.ErrorIs(t, <-left, context.Canceled)
	require.NoError(t, l.Close(long(t)))
	require.Zero(t, queued(s, "fencelock/n"))
	s.Do("CONFIG", "SET", "maxmemory", "0")
	release(t, lock)
}

// Whoever waits for long asks from time to time, and stays where it is in the queue.
func TestPollsKeepThePlace(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	lock := acquire(t, open(t, dial(t, s.Addr())), "n")
	got := wants(t, s, open(t, dial(t, s.Addr())), "n")
	polled := func() {
		t.Helper()
		before := s.Calls("EVALSHA")
		eventually(t, func() bool { return s.Calls("EVALSHA") > before+1 }, "it polls")
	}
	polled()
	require.Equal(t, 1, queued(s, "fencelock/n"))

	s.Do("SET", "fencelock/n", "somebody", "KEEPTTL") // who will pass on nothing
	polled()
	require.Zero(t, queued(s, "fencelock/n"))
	s.Do("DEL", "fencelock/n")
	release(t, receive(t, got))
	require.ErrorIs(t, lock.Release(long(t)), fencelock.ErrLost)
}

// The connection that waiters share goes when nobody waits, and comes again.
func TestOneSubscriptionWhileSomebodyWaits(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	channels := func() int { return len(s.Do("PUBSUB", "CHANNELS").([]any)) }
	// The Locker's TTL only sets how soon it is idle. The locks have their own.
	holder, l := open(t, dial(t, s.Addr())), open(t, dial(t, s.Addr()), fencelock.TTL(time.Second))
	for range 2 {
		var locks []fencelock.Lock
		var waiters []<-chan result
		for i := range 10 {
			name := fmt.Sprint(i)
			locks = append(locks, acquire(t, holder, name))
		}
		require.Zero(t, channels())
		for i := range 10 {
			waiters = append(waiters, wants(t, s, l, fmt.Sprint(i), fencelock.TTL(time.Hour)))
		}
		require.Equal(t, 1, channels())
		for i, lock := range locks {
			release(t, lock)
			release(t, receive(t, waiters[i]))
		}
		eventually(t, func() bool { return channels() == 0 }, "the idle Locker unsubscribes")
	}
}

func TestWaitersSurviveAReconnection(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	p := testserver.NewProxy(t, s.Addr())
	holder := open(t, dial(t, s.Addr()))
	l := open(t, split{dial(t, s.Addr()), dial(t, p.Addr())})
	lock := acquire(t, holder, "n")
	got := wants(t, s, l, "n")
	p.Cut()
	release(t, lock) // to nobody: the waiter cannot be told
	p.Heal()
	next := receive(t, got)
	release(t, next)
}

// A waiter fails because it is cut off, and the Locker cannot remove it from the queue before the TTL is over. When the same
// Locker waits for another lock, the server takes the old waiter for alive and gives it the lock.
func TestAWaiterThatWasCutOffGivesTheLockBack(t *testing.T) {
	t.Parallel()
	whole := func(_, cut *goredis.Client) redis.Client { return cut }
	for name, c := range map[string]struct {
		client func(direct, cut *goredis.Client) redis.Client
		delay  time.Duration // of replies, so that the cut swallows the one that says "queued"
	}{
		"WithItsSubscription":       {client: whole},
		"WithoutItsSubscription":    {client: func(direct, cut *goredis.Client) redis.Client { return split{cut, direct} }},
		"BeforeItKnowsThatItQueued": {client: whole, delay: 150 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := testserver.StartRedis(t)
			p := testserver.NewProxy(t, s.Addr())
			// With its retries, go-redis dials for so long that a call would outlast the cut.
			cut := dial(t, p.Addr(), func(o *goredis.Options) { o.MaxRetries = -1 })
			holder, l := open(t, dial(t, s.Addr())), open(t, c.client(dial(t, s.Addr()), cut))
			lock, other := acquire(t, holder, "n"), acquire(t, holder, "other")
			const ttl = time.Second
			p.Delay(testserver.ToClient, c.delay, 0)
			got := wants(t, s, l, "n", fencelock.TTL(ttl))
			attempt := s.Do("LINDEX", queueOf("fencelock/n"), "0").(string)[:32]
			p.Cut()
			p.Delay(testserver.ToClient, 0, 0)
			require.Error(t, (<-got).Err)
			time.Sleep(2 * ttl) // the Locker gives up after one TTL, which nothing shows
			p.Heal()
			eventually(t, func() bool { _, err := l.Status(long(t), "n"); return err == nil }, "the client has a connection again")
			require.Equal(t, 1, queued(s, "fencelock/n"), "the Locker has given up")

			gotOther := wants(t, s, l, "other")
			release(t, lock)
			note := strings.Replace(stateOf("fencelock/n"), "state", attempt, 1)
			eventually(t, func() bool { return s.Do("EXISTS", note) == int64(1) }, "the attempt is cancelled")
			eventually(t, func() bool { return s.Do("EXISTS", "fencelock/n") == int64(0) }, "the lock is free")
			release(t, other)
			release(t, receive(t, gotOther))
		})
	}
}

// While a waiter makes a new subscription, it asks for the lock without queueing, but its old entry is still in the queue.
func TestAWaiterLeavesTheQueueIfItGetsTheLockWhileItSubscribes(t *testing.T) {
	t.Parallel()
	for _, minHold := range []time.Duration{0, time.Minute} {
		t.Run(fmt.Sprint("MinHold=", minHold), func(t *testing.T) {
			t.Parallel()
			s := testserver.StartRedis(t)
			p, hole := testserver.NewProxy(t, s.Addr()), testserver.NewProxy(t, s.Addr())
			hole.Drop(testserver.Both)
			release(t, acquire(t, open(t, dial(t, s.Addr())), "n", fencelock.MinHold(time.Minute)))
			l := open(t, split{dial(t, s.Addr()), dial(t, p.Addr())})
			got := wants(t, s, l, "n", fencelock.MinHold(minHold))
			p.Retarget(hole.Addr())
			eventually(t, func() bool { return len(s.Do("PUBSUB", "CHANNELS").([]any)) == 0 }, "the subscription is broken")
			before := s.Calls("EVALSHA")
			eventually(t, func() bool { return s.Calls("EVALSHA") > before+2 }, "the waiter has noticed")
			s.Do("DEL", "fencelock/n") // as if the minute was over
			release(t, receive(t, got))
			require.Zero(t, queued(s, "fencelock/n"))
			p.Cut() // or Close would wait for the client's timeouts
		})
	}
}

func TestMinTokenOfAQueuedWaiter(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	holder, l := open(t, dial(t, s.Addr())), open(t, dial(t, s.Addr()))
	lock := acquire(t, holder, "n")
	min := lock.Token() + fencelock.Token(time.Hour.Microseconds())
	got := wants(t, s, l, "n", fencelock.MinToken(min))
	release(t, lock)
	next := receive(t, got)
	require.Greater(t, next.Token(), min)
	release(t, next)
}

// After a planned failover behind a DNS name, the subscriptions stay on the old primary, which now gets the messages
// of the new one. A waiter must not believe a message if the new primary has given the lock to somebody else.
func TestAFailoverBehindANameGivesTheLockToOneProcess(t *testing.T) {
	t.Parallel()
	pair, byName := namedPair(t)
	holder, waiter, third := open(t, dial(t, "redis", byName)), open(t, dial(t, "redis", byName)), open(t, dial(t, "redis", byName))
	for i := range 5 {
		name := fmt.Sprint("n", i)
		lock := acquire(t, holder, name, fencelock.TTL(time.Minute))
		got := wants(t, pair.Primary, waiter, name, fencelock.TTL(time.Minute))
		if i == 0 {
			pair.failOver(t)
		}
		release(t, lock)
		if lock, err := third.TryAcquire(long(t), name); err == nil {
			time.Sleep(100 * time.Millisecond)
			require.Empty(t, got, "two holders")
			release(t, lock)
		} else {
			require.ErrorIs(t, err, fencelock.ErrHeld)
		}
		release(t, receive(t, got))
	}
}

// Attempts that wait with the same subscription do not notice at the same time that it is on the old primary.
func TestWaitersListenAgainAfterEachFailover(t *testing.T) {
	t.Parallel()
	pair, byName := namedPair(t)
	holder, waiter := open(t, dial(t, "redis", byName)), open(t, dial(t, "redis", byName))
	var locks []fencelock.Lock
	var got []<-chan result
	for i := range 4 {
		name := fmt.Sprint("n", i)
		locks = append(locks, acquire(t, holder, name, fencelock.TTL(time.Minute)))
		got = append(got, wants(t, pair.Primary, waiter, name, fencelock.TTL(time.Minute)))
		time.Sleep(200 * time.Millisecond)
	}
	for range rounds(2, 5) {
		pair.failOver(t)
		eventually(t, func() bool { return len(pair.Primary.Do("PUBSUB", "CHANNELS").([]any)) == 1 }, "the waiter listens to the new primary")
		before := pair.Primary.Calls("EVALSHA")
		eventually(t, func() bool { return pair.Primary.Calls("EVALSHA") >= before+2*len(locks) }, "all attempts have asked again")
		for _, lock := range locks {
			entry := pair.Primary.Do("LINDEX", queueOf("fencelock/"+lock.Name()), "-1")
			require.Contains(t, entry, " listen ")
		}
	}
	for i, lock := range locks {
		release(t, lock)
		release(t, receive(t, got[i]))
	}
}

// An idle connection still leads to the former primary, which cannot see a new subscription.
func TestAFormerPrimaryDoesNotStopAWaiterFromListening(t *testing.T) {
	t.Parallel()
	servers, byName := namedPair(t)
	holder, waiter := open(t, dial(t, "redis", byName)), open(t, dial(t, "redis", byName))
	lock := acquire(t, holder, "n")
	_, err := waiter.TryAcquire(long(t), "n") // opens the connection
	require.ErrorIs(t, err, fencelock.ErrHeld)
	servers.failOver(t)

	got := wants(t, servers.Primary, waiter, "n")
	require.Contains(t, servers.Primary.Do("LINDEX", queueOf("fencelock/n"), "-1"), " listen ")
	release(t, lock)
	release(t, receive(t, got))
}

// pair is a primary and its replica behind a name that always leads to the primary.
type pair struct {
	*testserver.Pair
	addr atomic.Value

	// failingOver delays new connections while no server is the primary. A waiter that reached only
	// replicas would fail.
	failingOver sync.RWMutex
}

func namedPair(t *testing.T) (p *pair, byName func(*goredis.Options)) {
	p = &pair{Pair: testserver.RedisPair(t)}
	p.addr.Store(p.Primary.Addr())
	return p, func(o *goredis.Options) {
		o.PoolSize = 3 // go-redis tries four times, and each try may find a connection to the old primary
		o.Dialer = func(ctx context.Context, network, _ string) (net.Conn, error) {
			p.failingOver.RLock()
			defer p.failingOver.RUnlock()
			return new(net.Dialer).DialContext(ctx, network, p.addr.Load().(string))
		}
	}
}

// failOver swaps the two servers, as before planned maintenance.
func (p *pair) failOver(t *testing.T) {
	t.Helper()
	func() {
		p.failingOver.Lock()
		defer p.failingOver.Unlock()
		p.Primary.FailOver(p.Replica)
		p.addr.Store(p.Replica.Addr())
	}()
	eventually(t, func() bool { return p.Primary.Info("replication")["master_link_status"] == "up" }, "the old primary follows the new one")
	p.Primary, p.Replica = p.Replica, p.Primary
}

// Without subscriptions, waiting processes poll, but keep their order.
func TestProcessesKeepTheirPlaceWithoutPubSub(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	s.Do("ACL", "SETUSER", "default", "resetchannels")
	lock := acquire(t, open(t, dial(t, s.Addr())), "n")
	var waiters []<-chan result
	for range 4 {
		waiters = append(waiters, wants(t, s, open(t, dial(t, s.Addr())), "n"))
	}
	for _, got := range waiters {
		release(t, lock)
		s.Do("EXPIRE", "fencelock/n", "30") // the reservation lasts for a second, which a stall would use up
		lock = receive(t, got)
	}
	release(t, lock)
}

func TestProcessesTakeTurnsWithoutPubSub(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	s := testserver.StartRedis(t)
	s.Do("ACL", "SETUSER", "default", "resetchannels")
	const lockers, goroutines = 6, 4
	var counts [lockers]int64
	var all sync.WaitGroup
	end := time.Now().Add(5 * time.Second)
	for i := range lockers {
		l := open(t, dial(t, s.Addr()))
		for range goroutines {
			all.Go(func() {
				for time.Now().Before(end) {
					lock, err := l.Acquire(context.Background(), "n")
					if err == nil {
						atomic.AddInt64(&counts[i], 1)
						time.Sleep(time.Millisecond)
						err = lock.Release(context.Background())
					}
					if err != nil {
						t.Error(err)
						return
					}
				}
			})
		}
	}
	all.Wait()
	t.Log(counts)
	require.LessOrEqual(t, slices.Max(counts[:]), 3*slices.Min(counts[:]))
}

func TestStatusCountsNoCrashedWaiters(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	l := open(t, dial(t, s.Addr()))
	lock := acquire(t, l, "n")
	crashing := testserver.StartWorker(t, "hold", s.Addr(), "n", "30s")
	eventually(t, func() bool { return queued(s, "fencelock/n") == 1 }, "the other process queues")
	got := wants(t, s, open(t, dial(t, s.Addr())), "n")
	waiters := func(n int) func() bool {
		return func() bool {
			st, err := l.Status(long(t), "n")
			return err == nil && st.Waiters == n
		}
	}
	eventually(t, waiters(2), "both wait")
	crashing.Kill()
	eventually(t, waiters(1), "one is left")
	release(t, lock)
	release(t, receive(t, got))
}

var _ redis.Client = split{}
