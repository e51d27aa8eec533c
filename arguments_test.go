package fencelock_test

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testargs"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/mem"
)

func TestArgumentsOfOptionsMayBeReused(t *testing.T) {
	var buf testargs.Buffer
	prefix, holder := fencelock.Prefix(buf.String("shop/")), fencelock.Holder(buf.String("web-1"))
	buf.Overwrite()
	server := mem.NewServer()
	l, err := mem.New(server, prefix, holder)
	testlock.Acquire(t, testlock.Open(t, l, err), "a")
	require.Equal(t, []string{"shop/a"}, server.Held())
	status, err := l.Status(t.Context(), "a")
	require.NoError(t, err)
	require.Equal(t, "web-1", status.Holder)
}

// nameKeeper is a Locker of another package that keeps the name as it gets it.
type nameKeeper struct {
	fencelock.Locker
	name string
}

func (k *nameKeeper) Acquire(ctx context.Context, name string, opts ...fencelock.Option) (fencelock.Lock, error) {
	k.name = name
	return k.Locker.Acquire(ctx, name, opts...)
}

func TestArgumentsOfWithLockMayBeReused(t *testing.T) {
	l, err := mem.New(mem.NewServer())
	keeper := &nameKeeper{Locker: testlock.Open(t, l, err)}
	var buf testargs.Buffer
	work := func(context.Context, fencelock.Token) error { return nil }
	require.NoError(t, fencelock.WithLock(t.Context(), keeper, buf.String("a"), work))
	buf.Overwrite()
	require.Equal(t, "a", keeper.name)
}
