package main

import (
	"context"
	"strings"
	"time"

	"github.com/fencelock/fencelock"
)

// Our calls get the options that the pages pass, because Wait changes the requests of WithTxLock.
// It is longer than on the pages, so that our waiters do not give up before those of a peer. The
// limit of a peer is the deadline of its ctx, which costs it no request.
var (
	wait    = fencelock.Wait(time.Minute)
	workTTL = fencelock.TTL(10 * time.Second)
)

// jobOptions returns the options of WithLock. A session lock has the TTL of its Locker.
func (c contender) jobOptions() []fencelock.Option {
	if c.kind == "zk" || strings.HasSuffix(c.who, "NewAdvisory") {
		return []fencelock.Option{wait}
	}
	return []fencelock.Option{wait, workTTL}
}

// ours adapts a Locker. The client belongs to it.
type ours struct {
	l interface {
		fencelock.Locker
		Close(context.Context) error
	}
	close func() error
}

func (o ours) Lock(ctx context.Context, name string) (func(context.Context) error, error) {
	lock, err := o.l.Acquire(ctx, name, wait)
	if err != nil {
		return nil, err
	}
	return lock.Release, nil
}

func (o ours) Close() error {
	_ = o.l.Close(context.Background())
	return o.close()
}
