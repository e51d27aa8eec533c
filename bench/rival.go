package main

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"
)

// heldShare is the number of calls of which one finds its name held.
const heldShare = 100

// withRival is a locker whose names are sometimes held by a rival. The rival is the same contender
// on connections of its own, as another process would be.
type withRival struct {
	locker
	rival locker

	calls    atomic.Int64
	lastCall atomic.Int64 // how long the last call for a free name took
	holding  sync.WaitGroup
	failure  atomic.Pointer[error] // of a release of the rival
}

// addRival gives a rival to l, which is a locker or a job of c.
func (c contender) addRival(addrs []string, l locker) (locker, error) {
	rival, err := c.open(addrs)
	if err != nil {
		return nil, errors.Join(err, l.Close())
	}
	return &withRival{locker: l, rival: rival}, nil
}

func (w *withRival) Lock(ctx context.Context, name string) (func(context.Context) error, error) {
	if w.calls.Add(1)%heldShare != 0 {
		began := time.Now()
		defer func() { w.lastCall.Store(int64(time.Since(began))) }()
	} else if err := w.letRivalHold(ctx, name); err != nil {
		return nil, err
	}
	return w.locker.Lock(ctx, name)
}

// letRivalHold keeps name held for as long as four calls take. A fixed time would either be over
// while the call still waits for a busy pool, or dominate the run of a single caller.
func (w *withRival) letRivalHold(ctx context.Context, name string) error {
	if failure := w.failure.Load(); failure != nil {
		return *failure
	}
	unlock, err := w.rival.Lock(ctx, name)
	if err != nil {
		return err
	}
	w.holding.Go(func() {
		time.Sleep(4 * time.Duration(w.lastCall.Load()))
		if failure := unlock(context.WithoutCancel(ctx)); failure != nil {
			w.failure.Store(&failure)
		}
	})
	return nil
}

func (w *withRival) Close() error {
	w.holding.Wait()
	return errors.Join(w.locker.Close(), w.rival.Close())
}
