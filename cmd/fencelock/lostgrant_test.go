//go:build unix

package main

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/backoff"
	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

func TestTryRechecksOnlyARefusalThatItsFailedAttemptMayHaveCaused(t *testing.T) {
	t.Parallel()
	const s = time.Second
	type answer struct {
		after time.Duration
		err   error
	}
	heldBy := func(holder string) answer {
		return answer{err: failure{exitHeld, &fencelock.HeldError{Holder: holder}}}
	}
	var (
		granted, silent    = answer{}, answer{after: time.Hour}
		down, downFor3s    = answer{0, refusal(io.EOF)}, answer{3 * s, refusal(io.EOF)}
		unknown, us, other = heldBy(""), heldBy(lease.ThisProcess()), heldBy("web-3 importer[4121]")
	)
	for name, c := range map[string]struct {
		answers             []answer // the last one repeats
		wait, minHold, took time.Duration
		code                int
	}{
		"no failure":           {answers: []answer{unknown, granted}, code: exitHeld},
		"no refusal":           {answers: []answer{down}, wait: 2 * s, took: 3 * s / 2, code: exitUnreachable},
		"another holder":       {answers: []answer{down, other, granted}, took: s / 2, code: exitHeld},
		"another, named later": {answers: []answer{down, unknown, other, granted}, took: s, code: exitHeld},
		"our grant":            {answers: []answer{down, us, granted}, took: s},
		"our nameless grant":   {answers: []answer{down, unknown, granted}, minHold: time.Hour, took: s},
		"a nameless holder":    {answers: []answer{down, unknown}, took: s/2 + maxRecheck, code: exitHeld},
		"a short wait":         {answers: []answer{down, unknown}, wait: 3 * s, took: 3 * s, code: exitHeld},
		"a short hold":         {answers: []answer{down, unknown}, minHold: 4 * s, took: 2 * s, code: exitHeld},
		"a hold that is ending": {
			answers: []answer{downFor3s, unknown, granted}, minHold: 4 * s, took: 7 * s / 2, code: exitHeld,
		},
		"a short second outage": {answers: []answer{down, us, down, granted}, took: 3 * s / 2},
		"a long second outage":  {answers: []answer{down, unknown, down}, took: s/2 + maxRecheck, code: exitHeld},
		"a silent server":       {answers: []answer{down, unknown, silent}, minHold: 4 * s, took: 2 * s, code: exitHeld},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				attempts := 0
				try := func(ctx context.Context) (fencelock.Lock, error) {
					a := c.answers[min(attempts, len(c.answers)-1)]
					attempts++
					if err := backoff.Sleep(ctx, a.after); err != nil {
						return nil, refusal(err)
					}
					return nil, a.err
				}
				now := time.Now()
				r := &retrier{out: &output{quiet: true}, began: now, until: now.Add(cmp.Or(c.wait, time.Minute))}
				var f failure
				if _, err := r.lock(t.Context(), try, c.minHold); err != nil {
					require.ErrorAs(t, err, &f)
				}
				require.Equal(t, c.code, f.code)
				require.Equal(t, c.took, time.Since(now))
			})
		})
	}
}

// Chance decides whether the retry or the clean-up reaches the server first, so several jobs run.
func TestAJobRunsAlthoughTheReplyToItsGrantWasLost(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make long-rest runs it")
	}
	for _, kind := range []string{"redis", "postgres", "mysql", "etcd"} {
		t.Run(kind, func(t *testing.T) {
			url := servers[kind](t)
			code, _, stderr := fence(t, on(url), "migrate").wait()
			require.Zero(t, code, stderr)
			for i := range 8 {
				t.Run(fmt.Sprint(i), func(t *testing.T) {
					t.Parallel()
					runWithLostGrant(t, url, func(link *testserver.Proxy, heal func()) {
						link.Cut()
						time.Sleep(3 * time.Second)
						heal()
						link.Heal()
					})
				})
			}
		})
	}
}

// The connection stays open, so only a time limit ends the attempt, and the TTL is beyond --wait.
func TestAJobRunsAlthoughItsGrantIsNeverAnswered(t *testing.T) {
	if testing.Short() {
		t.Skip("waits for an attempt to time out")
	}
	t.Parallel()
	for _, kind := range []string{"postgres", "mysql"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			url := servers[kind](t)
			code, _, stderr := fence(t, on(url), "migrate").wait()
			require.Zero(t, code, stderr)
			runWithLostGrant(t, url, func(_ *testserver.Proxy, heal func()) {
				heal()
				time.Sleep(maxTry) // longer than the patience of command.wait
			})
		})
	}
}

// runWithLostGrant runs the crontab line of the help, with an outage that begins at the grant.
// Replies are dropped until outage calls heal.
func runWithLostGrant(t *testing.T, url string, outage func(link *testserver.Proxy, heal func())) {
	a, err := parse(url)
	require.NoError(t, err)
	direct, err := open(url, &output{quiet: true})
	require.NoError(t, err)
	t.Cleanup(func() { _ = direct.close(context.Background(), patience) })

	name := testserver.Prefix(t) + "x"
	var granted, healed atomic.Bool
	dropGrant := func(dir testserver.Direction, message []byte) []byte {
		if dir == testserver.ToServer || healed.Load() {
			return message
		}
		if s, _ := direct.Status(t.Context(), name); !s.Held {
			return message
		}
		granted.Store(true)
		return nil
	}
	read := func(r *bufio.Reader) ([]byte, error) {
		chunk := make([]byte, r.Size())
		n, readErr := r.Read(chunk)
		return chunk[:n], readErr
	}
	link := testserver.NewFilteringProxy(t, a.hosts[0], read,
		func(testserver.ProxyLink) testserver.Filter { return dropGrant })

	c := fence(t, on(strings.Replace(url, a.hosts[0], link.Addr(), 1)), "run", "--name", name,
		"--try", "--wait", "1m", "--ttl", "2m", "--min-hold", "10m", "--busy-code", "0", "--", "echo", "ran")
	testlock.Eventually(t, granted.Load, "the server grants the lock")
	outage(link, func() { healed.Store(true) })
	code, stdout, stderr := c.wait()
	require.Zero(t, code, stderr)
	require.Equal(t, "ran\n", stdout, stderr)
}
