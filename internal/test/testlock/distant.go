package testlock

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
)

const (
	distance = 20 * time.Millisecond

	// nearTurn lets the name change hands several times within each distant round trip.
	nearTurn = distance / 4

	// maxHandOvers limits a distant call. So many turns last for 250 round trips or more.
	maxHandOvers = 1000
)

// Distant tests that a distant Locker is served beside a busy name. A driver fails if it starts
// again whenever the state has moved. Every backend with a queue must pass, except Redlock.
//
// It is not a case of locktest, because it could fail a user's Locker that passes that suite.
type Distant struct {
	// Near returns a Locker with a client of its own. Both are closed with the test.
	Near func() Member

	// Far is another such Locker, whose replies Delay delays.
	Far   Member
	Delay func(time.Duration)
}

// Run runs the test.
func (d Distant) Run(t *testing.T) {
	name := &busyName{name: fmt.Sprint(t.Name(), time.Now().UnixNano())}
	Cycle(t, d.Far, name.name+"/other") // connects
	d.Delay(distance)
	defer d.Delay(0)

	ctx := Bulk(t)
	var stop atomic.Bool
	wait := together([]Member{d.Near(), d.Near(), d.Near()}, func(m Member) (err error) {
		for err == nil && !stop.Load() {
			err = fencelock.WithLock(ctx, m, name.name, name.work)
		}
		return err
	})
	defer func() {
		stop.Store(true)
		requireNone(t, wait())
	}()

	name.bound(t, "Acquire", func(ctx context.Context) error {
		return fencelock.WithLock(ctx, d.Far, name.name, name.work)
	})
	name.bound(t, "TryAcquire", func(ctx context.Context) error {
		lock, err := d.Far.TryAcquire(ctx, name.name)
		if errors.Is(err, fencelock.ErrHeld) {
			return nil
		}
		if err != nil {
			return err
		}
		return errors.Join(name.work(ctx, lock.Token()), lock.Release(ctx))
	})
	name.bound(t, "Status", func(ctx context.Context) error {
		_, err := d.Far.Status(ctx, name.name)
		return err
	})
}

// busyName checks and counts the grants of a name.
type busyName struct {
	name                       string
	holders, lastToken, grants atomic.Int64
}

func (b *busyName) work(_ context.Context, token fencelock.Token) error {
	defer b.holders.Add(-1)
	if b.holders.Add(1) > 1 {
		return errors.New("the lock has two holders")
	}
	if b.lastToken.Swap(int64(token)) >= int64(token) {
		return errors.New("the token has not risen")
	}
	b.grants.Add(1)
	time.Sleep(nearTurn)
	return nil
}

// bound is a subtest in which call must succeed within maxHandOvers.
func (b *busyName) bound(t *testing.T, title string, call func(context.Context) error) {
	t.Run(title, func(t *testing.T) {
		before := b.grants.Load()
		Eventually(t, func() bool { return b.grants.Load() > before+10 }, "the name is busy")
		before = b.grants.Load()
		ctx, result := Bulk(t), make(chan error, 1)
		go func() { result <- call(ctx) }() // ends with the subtest's ctx
		for b.grants.Load()-before < maxHandOvers {
			select {
			case err := <-result:
				require.NoError(t, err)
				t.Logf("answered after %d hand-overs", b.grants.Load()-before)
				return
			case <-time.After(look):
			}
		}
		t.Fatalf("no answer after %d hand-overs", maxHandOvers)
	})
}
