// Package backoff makes the pauses of every loop that talks to a server.
//
//	pauses := backoff.Backoff{Min: time.Millisecond, Max: time.Second, Jitter: backoff.Half}
//	for try() != nil {
//		if err := pauses.Sleep(ctx); err != nil {
//			return err
//		}
//	}
package backoff

import (
	"context"
	"math/rand/v2"
	"time"
)

// Jitter says how much of a pause is random, so that processes do not ask all at once.
type Jitter int

// The kinds of jitter.
const (
	None Jitter = iota // the pause is its nominal length
	Half               // between half of the nominal length and all of it
	Full               // between nothing and the nominal length
)

// Backoff is exponential backoff: the nominal length of its pauses doubles from Min to Max. Both
// must be positive, and may be changed between two pauses. If Min is above Max, Max applies. A
// Backoff is not safe for concurrent use.
type Backoff struct {
	Min, Max time.Duration
	Jitter   Jitter

	last time.Duration // the nominal length of the last pause, or 0
}

// Next returns the length of the next pause. It is positive and at most Max.
func (b *Backoff) Next() time.Duration {
	if b.last > b.Max/2 { // doubling could overflow
		b.last = b.Max
	} else {
		b.last = min(max(2*b.last, b.Min), b.Max)
	}
	switch b.Jitter {
	case Half:
		return b.last - rand.N(b.last/2+1)
	case Full:
		return b.last - rand.N(b.last)
	}
	return b.last
}

// Reset makes the next pause the shortest one.
func (b *Backoff) Reset() { b.last = 0 }

// Sleep makes the next pause. Its result is that of the function [Sleep].
func (b *Backoff) Sleep(ctx context.Context) error { return Sleep(ctx, b.Next()) }

// Sleep waits for d, or until ctx ends. It returns ctx.Err(), so a loop stops even if both happen
// at once.
func Sleep(ctx context.Context, d time.Duration) error {
	if d > 0 {
		SleepOrWake(ctx, d, nil)
	}
	return ctx.Err()
}

// SleepOrWake is like [Sleep], but also returns when wake receives something or is closed, and
// reports which of the two has happened. wake may be nil. The caller checks ctx.
func SleepOrWake(ctx context.Context, d time.Duration, wake <-chan struct{}) (woken, closed bool) {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
	case <-ctx.Done():
	case _, ok := <-wake:
		return ok, !ok
	}
	return false, false
}
