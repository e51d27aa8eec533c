// Package testsql has the tests that pg and mysql must both pass, beyond those of locktest. A backend
// describes itself by hooks. [RunDrivers] needs its unexported parts, and [RunLockers] only its API.
package testsql

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/session"
	"github.com/fencelock/fencelock/internal/sqlkit"
	"github.com/fencelock/fencelock/internal/sqllease"
	"github.com/fencelock/fencelock/internal/test/testlock"
)

// Drivers are the hooks of [RunDrivers]. Each call makes a database of its own.
type Drivers struct {
	Leases func(t *testing.T) Leases

	// Sessions has an entry for each kind of session lock.
	Sessions map[string]func(t *testing.T) Sessions
}

// Leases is the driver of NewLease, and access to its table, which gets only one row.
type Leases struct {
	Driver interface {
		lease.Driver
		lease.Keeper
	}
	Table sqllease.Table

	// NextToken issues a token for key, as NewTokens does.
	NextToken func(ctx context.Context, key string) (fencelock.Token, error)

	// Counter returns the counter of key, as NewOptimisticTokens uses it.
	Counter func(key string) sqlkit.Counter

	// SetRow gives the row a TTL of a minute and these values. owner is NULL if it is empty.
	SetRow func(owner string, left time.Duration, queue []string)

	// Postpone moves the end of the lease.
	Postpone func(by time.Duration)

	// Tombstones returns how many released attempts the row lists.
	Tombstones func() int
}

// Sessions are two sessions of one kind on one server.
type Sessions struct {
	Far, Near session.Session

	// CutOff drops all that Far's connection sends, even its end. Far's other connections still work.
	CutOff func()
}

// RunDrivers runs the tests of a backend's drivers, in parallel.
func RunDrivers(t *testing.T, d Drivers) {
	for name, test := range map[string]func(*testing.T, Leases){
		"ReplayAfterAnotherHasIssuedTokens":       replayAfterAnotherHasIssuedTokens,
		"ARepeatedReleaseIsNoLoss":                aRepeatedReleaseIsNoLoss,
		"NothingLateRevivesAnExpiredLease":        nothingLateRevivesAnExpiredLease,
		"AnUndoKeepsACounterThatIsAhead":          anUndoKeepsACounterThatIsAhead,
		"ALateRenewalDoesNotShortenMinHold":       aLateRenewalDoesNotShortenMinHold,
		"AnEndedAttemptStaysOutOfTheQueue":        anEndedAttemptStaysOutOfTheQueue,
		"AWholeGrantExceedsItsMinToken":           aWholeGrantExceedsItsMinToken,
		"OnlyOneSwapOfACounterSucceeds":           onlyOneSwapOfACounterSucceeds,
		"TheQueueHasTheSizeThatWaitersExpect":     theQueueHasTheSizeThatWaitersExpect,
		"TheServerAndTheRulesAgree":               theServerAndTheRulesAgree,
		"AClockThatIsSetBackDoesNotProlongALease": aClockThatIsSetBackDoesNotProlongALease,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, d.Leases(t))
		})
	}
	for kind, open := range d.Sessions {
		t.Run("CloseEndsASessionThatTheServerBelievesIn/"+kind, func(t *testing.T) {
			t.Parallel()
			closeEndsASessionThatTheServerBelievesIn(t, open(t))
		})
	}
}

// request returns a new attempt for the test's key.
func request(t *testing.T) lease.Request {
	var id [16]byte
	rand.Read(id[:])
	return lease.Request{Key: t.Name(), Attempt: hex.EncodeToString(id[:]), TTL: time.Minute, Tokens: 10}
}

func attemptOf(r lease.Request) sqllease.Attempt {
	return sqllease.Attempt{Request: r, QueueID: r.Attempt}
}

func (l Leases) take(t *testing.T, r lease.Request) lease.Grant {
	t.Helper()
	g, err := l.Driver.Try(testlock.Long(t), r)
	require.NoError(t, err)
	return g
}

// An attempt whose reply was lost gets no token that somebody else has had meanwhile.
func replayAfterAnotherHasIssuedTokens(t *testing.T, l Leases) {
	ctx, r := testlock.Long(t), request(t)
	got := l.take(t, r)
	require.NoError(t, l.Driver.Undo(ctx, request(t)))
	_, err := l.Driver.Try(ctx, request(t))
	require.ErrorIs(t, err, fencelock.ErrHeld, "only another attempt was undone")

	other, err := l.NextToken(ctx, r.Key)
	require.NoError(t, err)
	require.Greater(t, other, got.Last)
	again := l.take(t, r)
	require.Equal(t, got.First, again.First)
	require.Less(t, again.Last, other)
}

// The reply to a release may get lost. When it is repeated, others may have had the lock already, and
// the attempt may have been cancelled, too.
func aRepeatedReleaseIsNoLoss(t *testing.T, l Leases) {
	ctx, d, r := testlock.Long(t), l.Driver, request(t)
	first := l.take(t, r)
	require.NoError(t, d.Release(ctx, r, first))
	for i := range 31 {
		other := request(t)
		g := l.take(t, other)
		require.NoError(t, d.Keep(ctx, other, g, time.Microsecond))
		require.NoError(t, d.Keep(ctx, other, g, time.Microsecond), "repeated")
		require.NoError(t, d.Release(ctx, r, first), "after %d others", i+1)
	}
	require.Equal(t, 32, l.Tombstones())
	require.NoError(t, d.Undo(ctx, r))
	require.NoError(t, d.Release(ctx, r, first))
	_, err := d.Try(ctx, r)
	require.ErrorIs(t, err, fencelock.ErrLost)
}

// A late statement must not block the name again, for MinHold or for another TTL.
func nothingLateRevivesAnExpiredLease(t *testing.T, l Leases) {
	ctx, r := testlock.Long(t), request(t)
	g := l.take(t, r)
	l.Postpone(-time.Hour)
	require.NoError(t, l.Table.Shorten(ctx, r.Key))
	_, renewErr := l.Table.RenewOne(ctx, attemptOf(r))
	keepErr := l.Driver.Keep(ctx, r, g, time.Hour)
	l.take(t, request(t))
	require.ErrorIs(t, renewErr, sqllease.ErrNotRenewed)
	require.ErrorIs(t, keepErr, fencelock.ErrLost)
}

func aLateRenewalDoesNotShortenMinHold(t *testing.T, l Leases) {
	ctx, r := testlock.Long(t), request(t)
	require.NoError(t, l.Driver.Keep(ctx, r, l.take(t, r), time.Hour))
	_, renewErr := l.Table.RenewOne(ctx, attemptOf(r))
	l.Postpone(-2 * r.TTL)
	_, err := l.Driver.Try(ctx, request(t))
	require.ErrorIs(t, err, fencelock.ErrHeld)
	require.ErrorIs(t, renewErr, sqllease.ErrNotRenewed)
}

// Otherwise a late statement would reserve the lock for a waiter that never comes.
func anEndedAttemptStaysOutOfTheQueue(t *testing.T, l Leases) {
	ctx, undone, released := testlock.Long(t), request(t), request(t)
	require.NoError(t, l.Driver.Undo(ctx, undone)) // creates the row for its tombstone
	require.NoError(t, l.Driver.Release(ctx, released, l.take(t, released)))
	l.take(t, request(t))
	for what, r := range map[string]lease.Request{"undone": undone, "released": released} {
		row, err := l.Table.Enqueue(ctx, attemptOf(r))
		require.NoError(t, err, what)
		require.Zero(t, row.Waiters, what)
	}
}

func aWholeGrantExceedsItsMinToken(t *testing.T, l Leases) {
	ctx := testlock.Long(t)
	_, now, err := l.Counter(t.Name()).Read(ctx)
	require.NoError(t, err)
	minimum := fencelock.Token(now + time.Hour.Microseconds())
	for _, what := range []string{"a new name", "a name with a counter"} {
		r := request(t)
		r.Min = minimum
		g := l.take(t, r)
		require.Greater(t, g.First, minimum, what)
		require.NoError(t, l.Driver.Release(ctx, r, g))
		minimum = g.Last + 5
	}
}

// Two optimistic sources have read the same counter. The slower one must not lower it.
func onlyOneSwapOfACounterSucceeds(t *testing.T, l Leases) {
	ctx, counter := testlock.Long(t), l.Counter(t.Name())
	for _, old := range []int64{0, 10} { // without a row, and with one
		done, err := counter.Set(ctx, old, old+10)
		require.NoError(t, err)
		require.True(t, done)
		done, err = counter.Set(ctx, old, old+5)
		require.NoError(t, err)
		require.False(t, done, "the second swap from %d", old)
	}
}

func anUndoKeepsACounterThatIsAhead(t *testing.T, l Leases) {
	ctx, r := testlock.Long(t), request(t)
	now, err := l.NextToken(ctx, r.Key)
	require.NoError(t, err)
	r.Min = now + fencelock.Token(time.Hour/time.Microsecond)
	ahead := l.take(t, r)
	require.NoError(t, l.Driver.Undo(ctx, r))
	require.Greater(t, l.take(t, request(t)).First, ahead.Last)
}

// The statement and the rule in Go agree about who may have the lock.
func theServerAndTheRulesAgree(t *testing.T, l Leases) {
	ctx := testlock.Long(t)
	attempt := func() sqllease.Attempt {
		r := request(t)
		return sqllease.Attempt{Request: r, QueueID: r.Attempt}
	}
	me, other := attempt(), attempt()
	require.NoError(t, l.Table.Cancel(ctx, attempt())) // makes the row
	for _, owner := range []string{"", other.Attempt} {
		for _, left := range []time.Duration{time.Minute, -time.Millisecond, -time.Second} {
			for _, queue := range [][]string{nil, {me.QueueID}, {other.QueueID}, {other.QueueID, me.QueueID}} {
				l.SetRow(owner, left, queue)
				rows, err := l.Table.Read(ctx, []sqllease.Attempt{me})
				require.NoError(t, err)
				refused := rows[0].RefusedFor(me.Attempt)
				_, granted, err := l.Table.Take(ctx, me)
				require.NoError(t, err)
				what := fmt.Sprintf("owner %q, ends in %v, queue %q, refused for %v", owner, left, queue, refused)
				if granted {
					require.Less(t, refused, time.Since(rows[0].Sent), what)
				} else {
					require.Positive(t, refused, what)
				}
			}
		}
	}
}

func theQueueHasTheSizeThatWaitersExpect(t *testing.T, l Leases) {
	l.take(t, request(t))
	queue := make([]string, sqllease.QueueSize-1)
	for i := range queue {
		queue[i] = request(t).Attempt
	}
	l.SetRow(request(t).Attempt, time.Minute, queue)
	for _, place := range []int{sqllease.QueueSize, 0} {
		r := request(t)
		row, err := l.Table.Enqueue(testlock.Long(t), sqllease.Attempt{Request: r, QueueID: r.Attempt})
		require.NoError(t, err)
		require.Equal(t, place, row.Place)
		require.Equal(t, sqllease.QueueSize, row.Waiters)
	}
}

// If the server's clock is set back by an hour, a lease seems to last for an hour longer.
func aClockThatIsSetBackDoesNotProlongALease(t *testing.T, l Leases) {
	ctx, dead := testlock.Long(t), request(t)
	dead.TTL = time.Second
	l.take(t, dead)
	l.Postpone(time.Hour)
	start := time.Now()
	for {
		_, err := l.Driver.Try(ctx, request(t))
		if err == nil {
			break
		}
		var held *fencelock.HeldError
		require.ErrorAs(t, err, &held)
		require.LessOrEqual(t, held.For, dead.TTL)
		time.Sleep(held.For)
	}
	require.Greater(t, time.Since(start), 900*time.Millisecond, "the holder may still be alive")
}

// Close ends a session that may have a lock, even if the server does not see its connection end.
func closeEndsASessionThatTheServerBelievesIn(t *testing.T, s Sessions) {
	ctx := testlock.Long(t)
	_, err := s.Far.Lock(ctx, request(t), false)
	require.NoError(t, err)
	_, err = s.Near.Lock(ctx, request(t), false)
	require.ErrorIs(t, err, fencelock.ErrHeld)

	s.CutOff()
	require.NoError(t, s.Far.Close(ctx))
	_, err = s.Near.Lock(ctx, request(t), false)
	require.NoError(t, err, "the lock is free when Close returns")
	<-s.Far.Life().Done()
	require.Error(t, s.Far.Ping(ctx))
	require.NoError(t, s.Far.Close(ctx), "again")
}
