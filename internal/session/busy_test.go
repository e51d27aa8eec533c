package session

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/option"
)

func TestAcquireKeepsWaitingWhileNoSessionIsAvailable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, _ := newDriver()
		open, refusals := d.open, 3
		d.open = func(ctx context.Context) (Session, error) {
			if refusals == 0 {
				return open(ctx)
			}
			refusals--
			return nil, fmt.Errorf("%w: the pool is full", ErrBusy)
		}
		set, err := lease.Options("New", option.ForLocker, nil)
		require.NoError(t, err)
		locker := lease.New(d, set)
		defer func() { require.NoError(t, locker.Close(t.Context())) }()

		lock, err := locker.Acquire(t.Context(), "a")
		require.NoError(t, err)
		require.Zero(t, refusals)
		require.NoError(t, lock.Release(t.Context()))
	})
}
