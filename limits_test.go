package fencelock_test

import (
	"context"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/elect"
	"github.com/fencelock/fencelock/internal/test/testargs"
	"github.com/fencelock/fencelock/mem"
)

// Observers put names into logs and into the labels of metrics.
func TestNoEventOrErrorRepeatsAHugeName(t *testing.T) {
	var events []fencelock.Event
	ctx := t.Context()
	locker := newLocker(mem.NewServer(), fencelock.Observe(func(_ context.Context, e fencelock.Event) {
		events = append(events, e)
	}))
	for _, call := range []func(name string) error{
		func(name string) error { return fencelock.WithLock(ctx, locker, name, noWork) },
		func(name string) error { return elect.New(locker, name).Run(ctx, noWork) },
		func(name string) error { return locker.Break(ctx, name, 1) },
		func(name string) error {
			_, err := locker.TryAcquire(ctx, name)
			return err
		},
	} {
		testargs.RequireValidName(t, call)
	}
	require.NoError(t, locker.Close(ctx))
	require.NotEmpty(t, events)
	for _, e := range events {
		require.Less(t, len(e.Name)+len(e.Err.Error()), 1000)
	}
}

func TestAPrefixHasAtMost8192Bytes(t *testing.T) {
	longest := strings.Repeat("p", 8192)
	locker := newLocker(mem.NewServer(), fencelock.Prefix(longest))
	require.NoError(t, fencelock.WithLock(t.Context(), locker, longest, noWork))

	_, err := mem.New(mem.NewServer(), fencelock.Prefix(longest+"p"))
	require.ErrorContains(t, err, "has 8193 bytes: at most 8192 are allowed")
	require.Less(t, len(err.Error()), 1000)

	err = elect.New(locker, "a", fencelock.Prefix(longest+"p")).Run(t.Context(), noWork)
	require.ErrorContains(t, err, "is only for the constructor")
	require.Less(t, len(err.Error()), 1000)
}
