//go:build unix

package main

import (
	"context"
	"net"
	"os"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestASentinelIsSkippedOnlyWhileAnotherMayWork(t *testing.T) {
	// A step is a dial, which takes some time to fail.
	type step struct {
		addr  string
		takes time.Duration
	}
	const slow = 3 * time.Second
	two := []string{"a", "b"}
	for name, c := range map[string]struct {
		sentinels []string
		failures  []step
		pause     time.Duration
		skipsA    bool
	}{
		"it has failed slowly":       {sentinels: two, failures: []step{{"a", slow}}, skipsA: true},
		"the primary has failed too": {sentinels: two, failures: []step{{"a", slow}, {"primary", slow}}, skipsA: true},
		"it has failed at once":      {sentinels: two, failures: []step{{"a", time.Millisecond}}},
		"it has failed a while ago":  {sentinels: two, failures: []step{{"a", slow}}, pause: sentinelSkip},
		"the other is silent":        {sentinels: two, failures: []step{{"a", slow}, {"b", slow}}},
		"the other refuses":          {sentinels: two, failures: []step{{"a", slow}, {"b", time.Millisecond}}},
		"there is no other":          {sentinels: []string{"a"}, failures: []step{{"a", slow}}},
		"it is the primary":          {sentinels: []string{"b", "c"}, failures: []step{{"a", slow}}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := &sentinelDialer{sentinels: c.sentinels}
				for _, failure := range c.failures {
					d.connect = func(context.Context, string, string) (net.Conn, error) {
						time.Sleep(failure.takes)
						return nil, syscall.EHOSTUNREACH
					}
					_, err := d.dial(t.Context(), "tcp", failure.addr)
					require.EqualError(t, err, syscall.EHOSTUNREACH.Error())
				}
				time.Sleep(c.pause)

				d.connect = func(context.Context, string, string) (net.Conn, error) { return new(net.TCPConn), nil }
				_, err := d.dial(t.Context(), "tcp", "a")
				if c.skipsA {
					require.EqualError(t, err, syscall.EHOSTUNREACH.Error())
				} else {
					require.NoError(t, err)
				}
			})
		})
	}
}

func TestTheTimeoutOfADiscoveredSentinelIsNotTheEndOfTheContext(t *testing.T) {
	d := &sentinelDialer{connect: func(context.Context, string, string) (net.Conn, error) { return nil, context.DeadlineExceeded }}
	_, err := d.dial(t.Context(), "tcp", "discovered")
	require.True(t, os.IsTimeout(err))
	require.NotErrorIs(t, err, context.DeadlineExceeded)

	ended, cancel := context.WithTimeout(t.Context(), 0)
	defer cancel()
	_, err = d.dial(ended, "tcp", "discovered")
	require.ErrorIs(t, err, context.DeadlineExceeded)
}
