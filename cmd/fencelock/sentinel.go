//go:build unix

package main

import (
	"context"
	"errors"
	"net"
	"slices"
	"sync/atomic"
	"time"
)

const (
	// redisDialTimeout is the default of go-redis. It includes the TLS handshake, for which 2 s can be
	// too short.
	redisDialTimeout = 5 * time.Second

	// primarySearchTimeout is the client's DialTimeout. Newer versions of go-redis apply it to the
	// whole search for the primary, and stay with a dead sentinel if that has used it up.
	primarySearchTimeout = 30 * time.Second

	slowDial     = time.Second      // a dial that takes so long to fail is not worth repeating
	sentinelSkip = 10 * time.Second // enough for go-redis to move on to the next sentinel
)

// sentinelDialer makes go-redis 9.7.3 wait only once for a dead sentinel. By itself, the client asks
// the sentinel that it has been using three times before it tries the next one, and dials up to four
// times for each question. That outlasts the default TTL.
//
// We skip only the sentinel that has failed last, and only for a while, so that it is found again if
// no other one works.
type sentinelDialer struct {
	connect   func(ctx context.Context, network, addr string) (net.Conn, error)
	sentinels []string // those of the URL; the client also dials the primary
	skipped   atomic.Pointer[skippedSentinel]
}

type skippedSentinel struct {
	addr  string
	until time.Time
	err   error
}

func (d *sentinelDialer) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	start := time.Now()
	if s := d.skipped.Load(); s != nil && s.addr == addr && start.Before(s.until) {
		return nil, s.err
	}
	conn, err := d.connect(ctx, network, addr)
	if err == nil || ctx.Err() != nil {
		return conn, err
	}
	if !slices.Contains(d.sentinels, addr) {
		if errors.Is(err, context.DeadlineExceeded) { // it may be a sentinel that the client has discovered
			return nil, slowDialError{err}
		}
		return nil, err
	}
	if time.Since(start) < slowDial {
		d.skipped.Store(nil)
		return nil, err
	}
	err = slowDialError{err}
	if len(d.sentinels) > 1 {
		d.skipped.Store(&skippedSentinel{addr, time.Now().Add(sentinelSkip), err})
	}
	return nil, err
}

// slowDialError is a net.Error that makes go-redis ask the next sentinel. It counts as a timeout,
// because the client repeats a dial after other network errors, and "no route to host" takes 3 s.
// It has no Unwrap, because the client would take context.DeadlineExceeded for the end of its ctx.
type slowDialError struct{ cause error }

func (e slowDialError) Error() string { return e.cause.Error() }
func (slowDialError) Timeout() bool   { return true }
func (slowDialError) Temporary() bool { return true }
