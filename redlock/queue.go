package redlock

import (
	"context"
	"crypto/rand"
	"errors"
	"strings"
	"sync"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/lease"
)

const (
	defaultPoll  = time.Second          // a waiter asks again after this time, in case a message got lost
	shortestPoll = time.Second / 4      // a shorter one would disturb those who have been woken
	wakeSpread   = 5 * time.Millisecond // how long after the first node's message the others' may come
	listenAgain  = 10 * time.Second     // after most nodes have refused a subscription
)

// waiters are the requests of this Locker that wait in the nodes' queues. When a lock is released, each node wakes the one
// with the lowest place through publish/subscribe, see release.lua.
type waiters struct {
	channel string // on which the nodes wake this Locker

	mu         sync.Mutex
	byAttempt  map[string]*waiter
	nextListen time.Time // when to try again to subscribe, after that has failed at most nodes
}

type waiter struct {
	key   string
	woken chan struct{} // receives something for each message
}

// Queue implements lease.Queuer. It makes attempts whenever the nodes wake it, and now and then without that.
func (d *driver) Queue(ctx context.Context, r lease.Request) (lease.Grant, error) {
	w := d.waiters.add(r, len(d.nodes))
	defer d.waiters.remove(r)
	p := d.newProposer(r)
	var place []string
	if d.isListening() {
		place = d.newPlace()
	}
	for {
		g, err := d.acquire(ctx, r, p, place...)
		var held *fencelock.HeldError
		if !errors.As(err, &held) {
			return g, err
		}
		r.HeldBy(held.Holder)
		r.Refused(held.For)
		if place == nil {
			if d.listen(ctx); !d.isListening() {
				return g, err // nobody can wake us, so the engine polls
			}
			place = d.newPlace()
			continue // because the lock may have been released before we listened
		}
		poll := min(d.poll, r.TTL/3)
		if held.For > 0 {
			poll = min(poll, max(held.For, shortestPoll)) // then the lock expires unless its holder renews it
		}
		if !w.wait(ctx, d.quorum(), poll) {
			// Perhaps a node has no subscription from us. That node would wake another waiter, and so split the vote.
			d.listen(ctx)
		}
	}
}

// newPlace returns a place behind those who are in the queues already. It counts the microseconds of the nodes' clocks,
// because the clocks of the processes may differ by more than they wait.
func (d *driver) newPlace() []string { return []string{d.now().String()} }

// wait returns when a majority of the nodes has woken the waiter, or a moment after the first one, because an attempt before
// a majority has released the lock would be refused. Without any message, it returns when it is time to poll.
// The result is false if no majority has woken the waiter.
func (w *waiter) wait(ctx context.Context, quorum int, poll time.Duration) bool {
	timer := time.NewTimer(poll)
	defer timer.Stop()
	woken := 0
	for woken < quorum {
		select {
		case <-w.woken:
			if woken++; woken == 1 {
				timer.Reset(wakeSpread)
			}
		case <-timer.C:
			return false
		case <-ctx.Done():
			return true
		}
	}
	return true
}

func (q *waiters) add(r lease.Request, nodes int) *waiter {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.byAttempt == nil {
		q.byAttempt = make(map[string]*waiter)
	}
	w := &waiter{key: r.Key, woken: make(chan struct{}, nodes)}
	q.byAttempt[r.Attempt] = w
	return w
}

func (q *waiters) remove(r lease.Request) {
	q.mu.Lock()
	defer q.mu.Unlock()
	delete(q.byAttempt, r.Attempt)
}

func (w *waiter) wake() {
	select {
	case w.woken <- struct{}{}:
	default:
	}
}

// onMessage receives the messages of the nodes: an attempt and the last token accepted for its name, or nothing after a
// connection was lost, because then messages may have been missed.
func (d *driver) onMessage(message string) {
	attempt, text, _ := strings.Cut(message, " ")
	last, err := parseToken(text)
	now := d.now()
	d.waiters.mu.Lock()
	defer d.waiters.mu.Unlock()
	if message == "" {
		for _, w := range d.waiters.byAttempt {
			w.wake()
		}
		return
	}
	if w := d.waiters.byAttempt[attempt]; w != nil {
		if err == nil && last < now+day { // one node with a wrong counter must not disturb the next proposals
			d.tokens.raise(w.key, last, now)
		}
		w.wake()
	}
}

// isListening reports whether a majority of the nodes can wake this Locker.
func (d *driver) isListening() bool {
	d.waiters.mu.Lock()
	defer d.waiters.mu.Unlock()
	listening := 0
	for _, n := range d.nodes {
		if n.unsubscribe != nil {
			listening++
		}
	}
	return listening >= d.quorum()
}

// listen subscribes at all nodes where we have not, and returns when a majority has confirmed it. If
// that fails, the next calls do nothing for a moment, or for long if the nodes forbid it.
func (d *driver) listen(ctx context.Context) {
	d.waiters.mu.Lock()
	wait := time.Until(d.waiters.nextListen)
	d.waiters.mu.Unlock()
	if wait > 0 {
		return
	}
	listening := 0
	errs := askAll(ctx, d, d.timeout, func(ctx context.Context, n *node) (struct{}, error) {
		return struct{}{}, n.subscribe(ctx)
	}, func(int, struct{}, int) bool {
		listening++
		return listening >= d.quorum()
	})
	if listening < d.quorum() && ctx.Err() == nil {
		pause := shortestPoll
		if d.isForbidden(errs) {
			pause = listenAgain
		}
		d.waiters.mu.Lock()
		d.waiters.nextListen = time.Now().Add(pause)
		d.waiters.mu.Unlock()
	}
}

// CanQueue implements lease.QueueChecker. A process that always gets the lock has never subscribed,
// so it has to try.
func (d *driver) CanQueue(ctx context.Context) bool {
	if !d.isListening() {
		r := lease.Request{Attempt: rand.Text()} // without a waiter, a new subscription ends at once
		d.waiters.add(r, 0)
		defer d.waiters.remove(r)
		d.listen(ctx)
	}
	return d.isListening()
}

func (n *node) subscribe(ctx context.Context) error {
	select {
	case n.subscribing <- struct{}{}: // one call at a time
		defer func() { <-n.subscribing }()
	case <-ctx.Done():
		return ctx.Err()
	}
	q := &n.driver.waiters
	q.mu.Lock()
	subscribed := n.unsubscribe != nil
	q.mu.Unlock()
	if subscribed {
		return nil
	}
	if n.isUnresponsive() {
		return errNoAnswer
	}
	stop, err := n.Subscribe(ctx, q.channel, n.driver.onMessage)
	if err != nil {
		return err
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.byAttempt) == 0 {
		stop() // nobody waits any more, and Idle may not be called again
		return nil
	}
	n.unsubscribe = stop
	return nil
}

// Idle implements lease.Idler. It ends the subscriptions.
func (d *driver) Idle(context.Context) error {
	d.waiters.mu.Lock()
	defer d.waiters.mu.Unlock()
	if len(d.waiters.byAttempt) > 0 {
		return errors.New("redlock: the subscriptions are still in use, because another call of Acquire has started to wait")
	}
	for _, n := range d.nodes {
		if n.unsubscribe != nil {
			n.unsubscribe()
			n.unsubscribe = nil
		}
	}
	return nil
}
