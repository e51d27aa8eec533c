package locktest

import (
	"context"
	"slices"
	"testing"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/option"
	"github.com/fencelock/fencelock/mem"
)

// plainLocker ignores the options MinHold, Holder and Shared, like a Locker that is older than they.
type plainLocker struct{ *mem.Locker }

func withoutFeatures(opts []fencelock.Option) []fencelock.Option {
	return slices.DeleteFunc(slices.Clone(opts), func(opt fencelock.Option) bool {
		var set option.Set
		opt(&set)
		return set.Given(option.MinHold | option.Holder | option.Shared)
	})
}

func (l plainLocker) Acquire(ctx context.Context, name string, opts ...fencelock.Option) (fencelock.Lock, error) {
	return l.Locker.Acquire(ctx, name, withoutFeatures(opts)...)
}

func (l plainLocker) TryAcquire(ctx context.Context, name string, opts ...fencelock.Option) (fencelock.Lock, error) {
	return l.Locker.TryAcquire(ctx, name, withoutFeatures(opts)...)
}

func TestLockerWithoutOptionalFeaturesPasses(t *testing.T) {
	RunSynctest(t, func(*testing.T) Backend {
		server := mem.NewServer()
		open := func(t testing.TB, opts []fencelock.Option) plainLocker {
			l, err := mem.New(server, append(withoutFeatures(opts), fencelock.Holder(""))...)
			if err != nil {
				t.Fatal(err)
			}
			return plainLocker{l}
		}
		return Backend{
			New: func(t testing.TB, opts ...fencelock.Option) Locker { return open(t, opts) },
			Via: func(t testing.TB, opts ...fencelock.Option) (Locker, Link) {
				l := open(t, opts)
				return l, l.Link()
			},
		}
	})
}
