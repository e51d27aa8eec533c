//go:build linux

package failover

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/elect"
	"github.com/fencelock/fencelock/internal/backoff"
)

const (
	clients = 6
	tag     = "{job}" // puts all names on one primary of a Redis Cluster
	counter = tag + "counter"

	detection = 7 * time.Second // how long a cluster manager waits before it promotes a standby
)

// setUp is a group of running servers, and what docs/guarantees.md promises for it.
type setUp struct {
	connect func() (fencelock.Locker, increment) // opens a client with connections of its own
	host    func() []server                      // of the primary or leader
	promote func()                               // nil if the servers elect a successor
	on      string                               // the URL and options that fencelock help suggests

	ttl         time.Duration // of the Lockers that connect opens
	keepsCounts bool
}

// increment adds one to the counter behind the fence, and returns the value that it has written.
type increment func(context.Context, fencelock.Token) (int, error)

func (s setUp) run(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	stop := func() { cancel(); running.Wait() }
	defer stop()

	var jobs history
	var lostLocks atomic.Int32
	runs := commands{t: t, on: s.on}
	for client := range clients {
		runs.hold(client)
		locker, add := s.connect()
		running.Go(func() { count(ctx, t, client, locker, add, &jobs) })
		election := elect.New(locker, fmt.Sprint(tag, "leader", client))
		running.Go(func() { lead(ctx, t, election, &lostLocks) })
		require.Eventually(t, election.IsLeader, s.ttl, 10*time.Millisecond)
		time.Sleep(s.ttl / 3 * 9 / 10 / clients) // the fault meets each phase between two renewals
	}
	runs.waitFor(0, 2, 4)
	require.True(t, jobs.allClientsWorkWithin(s.ttl), "work begins")
	require.Zero(t, lostLocks.Load(), "locks lost before the fault")

	restart := vanish(t, s.host())
	renewedOrLost := time.After(s.ttl)
	time.AfterFunc(s.ttl, runs.endJobs)
	runs.waitFor(1, 3, 5, clients) // the last one is free
	if s.promote != nil {
		time.Sleep(detection)
		s.promote()
	}
	assert.True(t, jobs.allClientsWorkWithin(2*s.ttl), "work resumes while the host is gone")
	runs.assertAllSucceed()
	restart()
	<-renewedOrLost
	assert.True(t, jobs.allClientsWorkWithin(2*s.ttl), "work goes on after the host has returned")
	stop()

	t.Logf("%s: longest pause %.1f s; lost %d of %d leaders' locks and %d of %d counts", t.Name(),
		jobs.longestPause().Seconds(), lostLocks.Load(), clients, jobs.lostCounts(), len(jobs.done))
	if s.keepsCounts {
		assert.Zero(t, jobs.lostCounts(), "lost counts")
	}
	assert.Zero(t, lostLocks.Load(), "lost locks")
}

// count runs one job after another until ctx ends.
func count(
	ctx context.Context, t *testing.T, client int, l fencelock.Locker, add increment, jobs *history,
) {
	var lastFailure string
	for backoff.Sleep(ctx, 200*time.Millisecond) == nil {
		j, earlier := job{client: client, began: time.Now()}, jobs.highestToken()
		err := fencelock.WithLock(ctx, l, counter,
			func(ctx context.Context, token fencelock.Token) (err error) {
				assert.Greater(t, token, earlier, "a token has fallen")
				jobs.addToken(token)
				if j.wrote, err = add(ctx, token); err == nil {
					jobs.add(j)
				}
				return err
			})
		if err != nil && ctx.Err() == nil && err.Error() != lastFailure {
			lastFailure = err.Error()
			t.Logf("client %d fails after %.1f s: %v", client, time.Since(j.began).Seconds(), err)
		}
	}
}

// lead stays in the election until ctx ends.
func lead(ctx context.Context, t *testing.T, e *elect.Election, lostLocks *atomic.Int32) {
	var earlier fencelock.Token
	err := e.Run(ctx, func(leading context.Context, token fencelock.Token) error {
		assert.Greater(t, token, earlier, "a leader's token has fallen")
		earlier = token
		<-leading.Done()
		if ctx.Err() == nil {
			lostLocks.Add(1)
			t.Log(context.Cause(leading))
		}
		return nil
	})
	assert.Error(t, ctx.Err(), "the election has ended early: %v", err)
}
