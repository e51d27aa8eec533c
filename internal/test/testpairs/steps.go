package testpairs

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/test/testlock"
)

// A step is one call. Its text is unique within a trial, and begins with the letter of its process.
type step struct {
	text string
	do   func(t *trial) (result string)
}

func tries(holder, verb string, opts ...fencelock.Option) step {
	return step{holder + " " + verb, func(t *trial) string {
		lock, err := t.of(holder).TryAcquire(t.ctx, t.name, opts...)
		return t.got(holder, lock, err)
	}}
}

func takes(holder string) step  { return tries(holder, "takes") }
func shares(holder string) step { return tries(holder, "shares", fencelock.Shared()) }
func keeps(holder string) step {
	return tries(holder, "takes with MinHold", fencelock.MinHold(time.Hour))
}

func withMinToken(holder, verb string, opts ...fencelock.Option) step {
	return step{holder + " " + verb + " with MinToken", func(t *trial) string {
		return tries(holder, verb, append(slices.Clip(opts), fencelock.MinToken(t.token+1+t.Ahead))...).do(t)
	}}
}

func takesAnotherName(holder string) step {
	return step{holder + " takes another name", func(t *trial) string {
		lock, err := t.of(holder).TryAcquire(t.ctx, "another-"+t.name)
		return t.got(holder, lock, err)
	}}
}

func releases(holder string) step {
	return step{holder + " releases", func(t *trial) string {
		lock := t.lockOf(holder)
		if lock == nil {
			return "nothing"
		}
		result := t.resultOf(lock.Release(t.ctx))
		if result == "lost" && t.Sessions && (t.hasRun(keeps(holder)) || t.hasRun(passes)) {
			return "ok"
		}
		return result
	}}
}

func breaks(by string) step {
	return step{by + " breaks", func(t *trial) string {
		return t.resultOf(t.of(by).Break(t.ctx, t.name, t.token))
	}}
}

func status(by string) step {
	return step{by + " sees", func(t *trial) string {
		s, err := t.of(by).Status(t.ctx, t.name)
		if by == "C" && s.Held {
			t.seen = s.Token
		}
		return t.describe(s, err)
	}}
}

func (t *trial) describe(s fencelock.Status, err error) string {
	switch {
	case err != nil:
		return t.resultOf(err)
	case !s.Held:
		return "nobody"
	case s.Shared > 0:
		return fmt.Sprintf("%d sharing #%d", s.Shared, s.Token)
	}
	return fmt.Sprintf("#%d@%s", s.Token, s.Holder)
}

var lists = step{"A lists", func(t *trial) string {
	for entry, err := range t.of("A").List(t.ctx, t.name) {
		return t.describe(entry.Status, err)
	}
	return "nobody"
}}

var closes = step{"A closes", func(t *trial) string { return t.resultOf(t.of("A").Close(t.ctx)) }}

var renews = step{"A renews", func(t *trial) string {
	lock := t.lockOf("A")
	lease.RenewNow(lock)
	for name := ""; name != t.name && lock.Err() == nil && t.ctx.Err() == nil; {
		select {
		case name = <-t.renewed:
		case <-lock.Lost():
		case <-t.ctx.Done():
		}
	}
	return t.resultOf(errors.Join(lock.Err(), t.ctx.Err()))
}}

var ages = step{"a week passes", func(t *trial) string {
	if t.Age == nil {
		return t.resultOf(errors.ErrUnsupported)
	}
	t.Age(t.name)
	time.Sleep(10 * time.Millisecond) // without the old counter, a block of tokens reaches back 4 ms
	return "ok"
}}

func prunes(by string) step {
	return step{by + " prunes", func(t *trial) string { return t.resultOf(t.of(by).Prune(t.ctx)) }}
}

// passes gives B2 a later token of a grant of B. The engine allows that for milliseconds, so it may
// take several tries. A pass sends no request, and so needs no place in a script.
var passes = step{"B passes to B2", func(t *trial) string {
	for first := testlock.Acquire(t.t, t.of("B"), t.name); ; {
		next := make(chan testlock.Result)
		go func() {
			lock, err := t.of("B").Acquire(t.ctx, t.name, fencelock.MinHold(time.Hour))
			next <- testlock.Result{Lock: lock, Err: err}
		}()
		time.Sleep(time.Millisecond)
		testlock.Release(t.t, first)
		second := testlock.Receive(t.t, next)
		if second.Token() == first.Token()+1 {
			t.got("B", first, nil)
			return t.got("B2", second, nil)
		}
		_ = t.of("B").Break(t.ctx, t.name, second.Token())
		lease.RenewNow(second)
		_ = testlock.Lost(t.t, second, time.Minute)
		first = testlock.Acquire(t.t, t.of("B"), t.name)
	}
}}

// queues begins an Acquire, and wakes awaits it. A serial order has a TryAcquire for both.
func queues(holder, how string, opts ...fencelock.Option) step {
	return step{holder + " queues" + how, func(t *trial) string {
		t.wake = tries(holder, "", opts...).do
		if t.serial {
			return "ok"
		}
		ctx, cancel := context.WithCancel(t.ctx)
		result := make(chan string, 1)
		go func() {
			defer close(result)
			lock, err := t.of(holder).Acquire(ctx, t.name, opts...)
			result <- t.got(holder, lock, err)
		}()
		t.stopWaiter = func() { cancel(); <-result }
		t.wake = func(*trial) string {
			for {
				select {
				case r := <-result:
					return r
				case <-time.After(patience / 10):
					if lock := t.lockOf("A2"); holder != "A2" && lock != nil && lock.Err() == nil {
						return "held" // A was quicker
					}
				}
			}
		}
		testlock.Eventually(t.t, func() bool {
			s, err := t.of("D").Status(t.ctx, t.name)
			return err == nil && s.Waiters != 0 || len(result) > 0
		}, "the waiter queues")
		return "ok"
	}}
}

func wakes(holder string) step {
	return step{holder + " wakes", func(t *trial) string { return t.wake(t) }}
}

// breaksWhatItSaw follows status, as the command's break does.
var breaksWhatItSaw = step{"C breaks that", func(t *trial) string {
	if t.seen == 0 {
		return "nothing"
	}
	return t.resultOf(t.of("C").Break(t.ctx, t.name, t.seen))
}}
