package redis

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

// A process that could not subscribe tries it again while it waits.
func TestAWaiterListensAsSoonAsItCan(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	s.Do("ACL", "SETUSER", "default", "resetchannels")
	client := patientClient(t, s)
	holder, err := New(client)
	testlock.Open(t, holder, err)
	l, err := New(client)
	testlock.Open(t, l, err)

	const queue = "fencelock/{fencelock/n}:queue:fencelock"
	lock := testlock.Acquire(t, holder, "n")
	got := testlock.Want(t, func() int { return int(s.Do("LLEN", queue).(int64)) }, l, "n")
	last := func(mode string) func() bool {
		return func() bool {
			entry, _ := s.Do("LINDEX", queue, "-1").(string)
			return strings.Contains(entry, mode)
		}
	}
	testlock.Eventually(t, last(string(reserve)), "it may not subscribe")
	s.Do("ACL", "SETUSER", "default", "allchannels")
	b := l.driver.inbox
	b.mu.Lock()
	b.noSubscription = time.Now() // instead of in a minute
	b.mu.Unlock()
	testlock.Eventually(t, last(string(listen)), "it listens")
	testlock.Release(t, lock)
	testlock.Release(t, testlock.Receive(t, got))
	require.Zero(t, s.Do("LLEN", queue), "it was in the queue twice")
}

// A release may have skipped the waiters while there was no subscription.
func TestWaitersAskAgainAfterANewSubscription(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	client := patientClient(t, s)
	l, err := New(client)
	testlock.Open(t, l, err)
	b := l.driver.inbox
	messages := b.add("an attempt")
	defer b.remove("an attempt")
	for unseen := range 2 {
		mode, _ := b.mode(unseen)
		require.Equal(t, noQueue, mode)
		require.Empty(t, <-messages)
		mode, number := b.mode(0)
		require.Equal(t, listen, mode)
		require.Equal(t, unseen+1, number)
	}
}

// The server does not see a subscription whose connection is broken. That is no reason to go without.
func TestWaitersListenAgainAfterAReconnection(t *testing.T) {
	t.Parallel()
	d, s := startDriver(t)
	b := d.inbox
	listens := func() bool { mode, _ := b.mode(0); return mode == listen }
	testlock.Eventually(t, listens, "it subscribes")
	defer func() { require.NoError(t, d.Idle(t.Context())) }()
	_, broken := b.mode(0)
	b.stopListening(broken)
	require.False(t, listens())
	s.Do("CLIENT", "KILL", "TYPE", "pubsub")
	testlock.Eventually(t, listens, "it has a new connection")
	b.stopListening(broken)
	require.True(t, listens(), "a late reply says nothing about the new one")
}

// Each new subscription undoes all recorded attempts, and on a key of the wrong type it never succeeds.
func TestAFailedAttemptIsRecordedOnlyIfItMayBeQueued(t *testing.T) {
	t.Parallel()
	d, s := startDriver(t)
	b, ctx := d.inbox, testlock.Long(t)
	testlock.Eventually(t, func() bool { mode, _ := b.mode(0); return mode == listen }, "it subscribes")
	defer func() { require.NoError(t, d.Idle(t.Context())) }()
	recorded := func(r lease.Request) bool {
		r.HeldBy, r.Refused = func(string) {}, func(time.Duration) {}
		_, err := d.Queue(ctx, r)
		assert.ErrorContains(t, err, "WRONGTYPE")
		b.mu.Lock()
		defer b.mu.Unlock()
		return b.failed[r.Attempt] != nil
	}
	const lock = "fencelock/n"
	queued := func() bool { return s.Do("LLEN", d.ownKey(lock, queueKey)) == int64(1) }

	s.Do("RPUSH", lock, "wrong type")
	require.False(t, recorded(attempt("1", false)))
	require.False(t, recorded(attempt("2", true)))

	s.Do("FLUSHALL")
	_, err := d.Try(ctx, attempt("3", false))
	require.NoError(t, err)
	waiter, got := attempt("4", false), make(chan bool)
	go func() { got <- recorded(waiter) }()
	testlock.Eventually(t, queued, "it waits")
	s.Do("RPUSH", "list", "wrong type")
	s.Do("RENAME", "list", lock)
	b.receive(waiter.Attempt)
	require.True(t, <-got, "an earlier request has queued it")

	s.Do("FLUSHALL")
	_, err = d.Try(ctx, attempt("5", true))
	require.NoError(t, err)
	s.Do("SET", d.ownKey(lock, sharesKey), "wrong type")
	require.True(t, recorded(attempt("6", true)), "the first of a reader's two scripts has queued it")
}
