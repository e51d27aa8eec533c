package redlock

import (
	"context"
	"math"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/backoff"
	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/redisnode"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

// waitInQueue starts an Acquire that sends its lock to got, and returns when so many wait at all nodes.
func waitInQueue(t *testing.T, e ensemble, l *Locker, name string, waiting int64, opts ...fencelock.Option) (got chan fencelock.Lock) {
	t.Helper()
	e.eventuallyHeld(t, name) // a node that the holder has not reached yet accepts the attempt
	got = make(chan fencelock.Lock, 1)
	go func() {
		lock, err := l.Acquire(context.Background(), name, opts...)
		if err != nil {
			t.Error(err)
		}
		got <- lock
	}()
	e.eventuallyQueued(t, name, waiting)
	return got
}

func (e ensemble) eventuallyQueued(t *testing.T, name string, waiting int64) {
	t.Helper()
	testlock.Eventually(t, func() bool {
		for _, s := range e {
			if s.Do("ZCARD", queueKey(name)) != waiting {
				return false
			}
		}
		return true
	}, "in the queues of all nodes")
}

func receive(t *testing.T, got chan fencelock.Lock) fencelock.Lock {
	t.Helper()
	select {
	case lock := <-got:
		require.NotNil(t, lock)
		return lock
	case <-time.After(generous):
		t.Fatal("the waiter was not woken")
		return nil
	}
}

// Processes are served in the order in which they came, and each is woken by the release before it.
func TestWaitersAreWokenInOrder(t *testing.T) {
	t.Parallel()
	e := start(t, 5)
	dialPatient := func() *Locker { // only a message can explain that it gets the lock
		// A holder's text would be stored by an early renewal, which the count below would include.
		l := dial(t, e.addrs(), fencelock.TTL(time.Minute), fencelock.Holder(""))
		l.driver.poll = time.Minute
		return l
	}
	lock := acquire(t, dialPatient(), "x")
	var queue []chan fencelock.Lock
	for i := range 4 {
		queue = append(queue, waitInQueue(t, e, dialPatient(), "x", int64(i+1)))
	}
	fewest := math.MaxInt
	for i, got := range queue {
		before := e.scriptCalls()
		release(t, lock)
		next := receive(t, got)
		require.Greater(t, next.Token(), lock.Token())
		lock = next
		if i > 0 {
			fewest = min(fewest, e.scriptCalls()-before)
		}
	}
	// Only the one that is woken asks the nodes, so a hand-over takes a release and an attempt. On a busy machine, an
	// attempt may take more rounds, so the cheapest hand-over counts.
	require.Less(t, fewest, 3*len(e))
	release(t, lock)
}

// A Locker may listen at only a majority of the nodes, for example because one subscription came too late. If one of these
// nodes hangs, each hand-over is a split vote until the Locker has subscribed at the others.
func TestAWaiterThatOnlyAMinorityWakesSubscribesAtTheOtherNodes(t *testing.T) {
	t.Parallel()
	e := start(t, 3)
	holder, l := dial(t, e.addrs(), fencelock.TTL(time.Hour)), dial(t, e.addrs(), fencelock.TTL(time.Hour))
	l.driver.poll = time.Hour // a poll would subscribe, too
	x, y := acquire(t, holder, "x"), acquire(t, holder, "y")
	gotY := waitInQueue(t, e, l, "y", 1) // without any waiter, the Locker would not keep a new subscription
	gotX := waitInQueue(t, e, l, "x", 1)
	subscribers := func() int { return len(e[0].Do("PUBSUB", "CHANNELS").([]any)) }
	for _, n := range l.driver.nodes {
		testlock.Eventually(t, func() bool { return n.subscribe(within(t, generous)) == nil }, "subscribed")
	}
	l.driver.waiters.mu.Lock()
	l.driver.nodes[0].unsubscribe()
	l.driver.nodes[0].unsubscribe = nil
	l.driver.waiters.mu.Unlock()
	testlock.Eventually(t, func() bool { return subscribers() == 0 }, "node 0 has no subscriber")

	e[2].Pause()
	defer e[2].Resume()
	release(t, x)
	release(t, receive(t, gotX))
	testlock.Eventually(t, func() bool { return subscribers() == 1 }, "the Locker subscribes at node 0 again")
	release(t, y)
	release(t, receive(t, gotY))
}

// viaProxies returns a Locker whose connections can be disturbed.
func viaProxies(t *testing.T, e ensemble, opts ...fencelock.Option) (*Locker, links) {
	var addrs []string
	var proxies links
	for _, s := range e {
		p := testserver.NewProxy(t, s.Addr())
		proxies, addrs = append(proxies, p), append(addrs, p.Addr())
	}
	return dial(t, addrs, opts...), proxies
}

// A waiter whose connections are closed does not delay the next one.
func TestDeadWaiterIsPassedOver(t *testing.T) {
	t.Parallel()
	e := start(t, 3)
	lock := acquire(t, dial(t, e.addrs()), "x")
	e.eventuallyHeld(t, "x") // otherwise a node may accept the waiter instead of queueing it
	ctx, cancel := context.WithCancel(context.Background())
	dying, proxies := viaProxies(t, e)
	var dead sync.WaitGroup
	dead.Go(func() { _, _ = dying.Acquire(ctx, "x") })
	e.eventuallyQueued(t, "x", 1)
	got := waitInQueue(t, e, dial(t, e.addrs()), "x", 2)
	proxies.Cut()
	for _, s := range e {
		testlock.Eventually(t, func() bool {
			return len(s.Do("PUBSUB", "CHANNELS").([]any)) == 1
		}, "the connection is closed")
	}
	release(t, lock)
	release(t, receive(t, got))
	cancel()
	dead.Wait()
	proxies.Heal()
}

// A waiter that is stopped but still subscribed delays the others by a second at most.
func TestFrozenWaiterLosesItsTurn(t *testing.T) {
	t.Parallel()
	e := start(t, 3)
	lock := acquire(t, dial(t, e.addrs()), "x")
	e.eventuallyHeld(t, "x") // otherwise a node may accept the waiter instead of queueing it
	ctx, cancel := context.WithCancel(context.Background())
	frozen, proxies := viaProxies(t, e)
	var dead sync.WaitGroup
	dead.Go(func() { _, _ = frozen.Acquire(ctx, "x") })
	e.eventuallyQueued(t, "x", 1)
	got := waitInQueue(t, e, dial(t, e.addrs()), "x", 2)
	proxies.Freeze()
	release(t, lock)
	release(t, receive(t, got))
	cancel()
	dead.Wait()
	proxies.Heal()
}

// Where an ACL forbids publish/subscribe, waiters ask again and again.
func TestWaitingWithoutPublishSubscribe(t *testing.T) {
	t.Parallel()
	for _, forbidden := range []string{"-publish", "-subscribe"} {
		t.Run(forbidden, func(t *testing.T) {
			e := start(t, 3)
			for _, s := range e {
				s.Do("ACL", "SETUSER", "default", forbidden)
			}
			holder, other := dial(t, e.addrs()), dial(t, e.addrs())
			lock := acquire(t, holder, "x")
			got := make(chan fencelock.Lock, 1)
			go func() {
				lock, err := other.Acquire(context.Background(), "x")
				if err != nil {
					t.Error(err)
				}
				got <- lock
			}()
			before := e.scriptCalls()
			testlock.Eventually(t, func() bool { return e.scriptCalls() > before+3*len(e) }, "it asks again")
			release(t, lock)
			release(t, receive(t, got))
		})
	}
}

// Where waiters cannot subscribe, they poll. A process whose goroutines want the lock all the time
// has to leave them a gap, although it never waits for a node itself.
func TestBusyProcessNoticesThatOthersPoll(t *testing.T) {
	t.Parallel()
	e := start(t, 3)
	require.True(t, dial(t, e.addrs()).driver.CanQueue(within(t, generous)))
	for _, s := range e {
		s.Do("ACL", "SETUSER", "default", "resetchannels")
	}
	busy := dial(t, e.addrs())
	ctx, stop := context.WithCancel(context.Background())
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	var locks atomic.Int64
	for range 4 {
		running.Go(func() {
			for ctx.Err() == nil {
				_ = fencelock.WithLock(ctx, busy, "x", func(ctx context.Context, _ fencelock.Token) error {
					locks.Add(1)
					return backoff.Sleep(ctx, 5*time.Millisecond)
				})
			}
		})
	}
	testlock.Eventually(t, func() bool { return locks.Load() > 4 }, "it is busy")
	release(t, acquire(t, dial(t, e.addrs()), "x"))
	require.False(t, busy.driver.CanQueue(within(t, generous)))
}

// A Locker subscribes only if somebody has to wait, and stops when it is idle.
func TestSubscribesOnlyToWait(t *testing.T) {
	t.Parallel()
	e := start(t, 3)
	channels := func() (n int) {
		for _, s := range e {
			n += len(s.Do("PUBSUB", "CHANNELS").([]any))
		}
		return n
	}
	// The Lockers' TTL only sets how soon they are idle. The locks have their own.
	l, other := dial(t, e.addrs(), fencelock.TTL(3*time.Second)), dial(t, e.addrs(), fencelock.TTL(3*time.Second))
	lock := acquire(t, l, "x", fencelock.TTL(time.Hour))
	require.Zero(t, channels())
	got := waitInQueue(t, e, other, "x", 1, fencelock.TTL(time.Hour))
	testlock.Eventually(t, func() bool { return channels() == len(e) }, "subscribed at all nodes")
	release(t, lock)
	release(t, receive(t, got))
	testlock.Eventually(t, func() bool { return len(e.residue()) == 0 }, "nothing is left")
}

// listen returns the attempts that the node wakes.
func (n *scriptNode) listen() <-chan string {
	n.Helper()
	woken := make(chan string, 10)
	stop, err := n.Subscribe(within(n, generous), n.driver.waiters.channel, func(message string) {
		attempt, _, _ := strings.Cut(message, " ")
		woken <- attempt
	})
	require.NoError(n, err)
	n.Cleanup(stop)
	return woken
}

// All nodes have to wake the same waiter, although the requests reach them in different orders. So the place counts, and
// a node keeps the lock for the one that it has woken.
func TestLowestPlaceIsWokenFirst(t *testing.T) {
	t.Parallel()
	n := newScriptNode(t)
	woken := n.listen()
	now := clockNow()
	holder, late, early, other := attemptID(1), attemptID(2), attemptID(3), attemptID(4)
	ask := func(attempt string, place ...string) verdict {
		now += 10
		return n.acquire(attempt, block{now, now}, place...).verdict
	}
	require.Equal(t, accepted, ask(holder))
	holderToken := now
	require.Equal(t, held, ask(late, "20"))
	require.Equal(t, held, ask(early, "10"))
	require.Equal(t, held, ask(early, "10"), "again, in the same place")

	// The node keeps the lock only for a moment, so it is prolonged in the same transaction as the release.
	ctx, tx := within(t, generous), clients(t, n.server.Addr())[0].TxPipeline()
	released := tx.Eval(ctx, releaseText, n.keys(), holder, holderToken.String(), forRelease, n.driver.waiters.channel)
	tx.PExpire(ctx, n.key, time.Minute)
	_, err := tx.Exec(ctx)
	require.NoError(t, err)
	s, err := standingOf(redisnode.Result{Value: released.Val()})
	require.NoError(t, err)
	require.Equal(t, ours, s)
	require.Equal(t, early, <-woken)
	require.Equal(t, held, ask(other), "the lock is kept for the one that was woken")

	// If that one has given up in the meantime, the next one is woken at once.
	n.release(early, now, forRelease)
	require.Equal(t, late, <-woken)
	require.Equal(t, accepted, ask(late, "20"))
	require.Zero(t, n.server.Do("EXISTS", n.keys()[2]))
}

// An attempt that other nodes have refused goes back to its place. Otherwise the nodes would wake different waiters from
// now on.
func TestRefusedAttemptKeepsItsPlace(t *testing.T) {
	t.Parallel()
	n := newScriptNode(t)
	woken := n.listen()
	now := clockNow()
	refused, late, other := attemptID(1), attemptID(2), attemptID(3)
	require.Equal(t, accepted, n.acquire(refused, block{now, now}, "10").verdict)
	require.Equal(t, held, n.acquire(late, block{now + 1, now + 1}, "20").verdict)
	require.Equal(t, ours, n.release(refused, now, forRefusal, "10"))
	require.EqualValues(t, 0, n.server.Do("EXISTS", n.key), "nobody is woken, since somebody else has the lock")
	require.Equal(t, accepted, n.acquire(other, block{now + 2, now + 2}).verdict)
	require.Equal(t, ours, n.release(other, now+2, forRelease))
	require.Equal(t, refused, <-woken)
}

// What an attempt gives back may reach a node late or twice. Then the attempt may have ended, or it waits in the queue.
func TestLateReturnOfAVoteLeavesTheQueueAlone(t *testing.T) {
	t.Parallel()
	n := newScriptNode(t)
	now := clockNow()
	ended, holder, waiting := attemptID(1), attemptID(2), attemptID(3)
	require.Equal(t, accepted, n.acquire(ended, block{now, now}, "10").verdict)
	n.release(ended, now, forRelease)
	n.release(ended, now, forRefusal, "10")
	require.EqualValues(t, 0, n.server.Do("EXISTS", n.keys()[2]), "nobody would remove it from the queue")

	require.Equal(t, accepted, n.acquire(holder, block{now + 1, now + 1}).verdict)
	require.Equal(t, held, n.acquire(waiting, block{now + 2, now + 2}, "20").verdict)
	n.release(waiting, now, forRefusal)
	require.EqualValues(t, 1, n.server.Do("ZCARD", n.keys()[2]))
}

// If the last request of a process that shuts down gets the lock, perhaps nobody releases it.
func TestCancelledWaiterAsksNoMore(t *testing.T) {
	t.Parallel()
	var commands atomic.Int64
	l := open(t, []redis.UniversalClient{unreachable(t, func() { commands.Add(1) })})
	commands.Store(0)
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	_, err := l.driver.Queue(ctx, lease.Request{Key: "fencelock/x", Attempt: attemptID(1), TTL: time.Minute})
	require.ErrorIs(t, err, context.Canceled)
	require.NoError(t, l.driver.nodes[0].Wait(within(t, generous)))
	require.Zero(t, commands.Load())
}
