package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/examples/internal/shutdown"
	"github.com/fencelock/fencelock/mem"
)

const (
	report     = "reports/2026-11.csv"
	numbersOfA = "A's numbers"
	numbersOfB = "B's numbers"
)

// workerB is the code to copy. Upload admits the token, hands out a new key, and then makes that
// object the report, unless it has admitted a greater token in the meantime.
// If your report depends on the previous one, call Admit before you read that.
func workerB(ctx context.Context, locker fencelock.Locker, b bucket, tell func(event)) error {
	return fencelock.WithLock(ctx, locker, report, func(ctx context.Context, token fencelock.Token) error {
		tell(event{"B", "locked", token})
		err := b.fence.Upload(ctx, report, token, func(ctx context.Context, key string) error {
			return b.putObject(ctx, key, numbersOfB)
		})
		if err == nil {
			tell(event{"B", "wrote", token})
		}
		return err
	})
}

// workerA does the same, but is paused at the worst moment: after the fence has admitted its token.
func workerA(ctx context.Context, locker fencelock.Locker, b bucket, tell func(event), pause func() error) error {
	return fencelock.WithLock(ctx, locker, report, func(ctx context.Context, token fencelock.Token) error {
		tell(event{"A", "locked", token})
		// A misses the loss of its lock, so only the fence can stop it.
		ctx = context.WithoutCancel(ctx)
		err := b.fence.Upload(ctx, report, token, func(ctx context.Context, key string) error {
			tell(event{"A", "paused", token})
			if err := pause(); err != nil {
				return err
			}
			tell(event{"A", "woke", token})
			return b.putObject(ctx, key, numbersOfA) // succeeds, but no reader will get this object
		})
		if errors.Is(err, fencelock.ErrStale) {
			tell(event{"A", "refused", token})
		}
		return err
	})
}

// story runs B during A's pause, and returns an error unless B's report survives.
func story(ctx context.Context, b bucket, tell func(event)) error {
	locks := mem.NewServer() // any backend would do; this one can pause a process
	lockerA, err := mem.New(locks, fencelock.TTL(200*time.Millisecond))
	if err != nil {
		return err
	}
	defer func() { _ = shutdown.Close(lockerA) }()
	lockerB, err := mem.New(locks)
	if err != nil {
		return err
	}
	defer func() { _ = shutdown.Close(lockerB) }()

	err = workerA(ctx, lockerA, b, tell, func() error {
		lockerA.Link().Freeze() // A's renewals stop, so its lock expires
		defer lockerA.Link().Heal()
		return workerB(ctx, lockerB, b, tell)
	})
	switch {
	case err == nil:
		return errors.New("the fence should have refused A's write, but accepted it")
	case !errors.Is(err, fencelock.ErrStale):
		return fmt.Errorf("the fence should have refused A's write, but the result was: %w", err)
	case !errors.Is(err, fencelock.ErrLost):
		return fmt.Errorf("WithLock should have reported the loss of the lock, but returned: %w", err)
	}

	text, err := b.read(ctx, report)
	if err == nil && text != numbersOfB {
		return fmt.Errorf("the report should be %q, but is %q", numbersOfB, text)
	}
	return err
}
