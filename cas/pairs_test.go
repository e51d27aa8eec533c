package cas_test

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/cas"
	"github.com/fencelock/fencelock/internal/test/testpairs"
)

// gated is a Store whose requests pass a Gate.
type gated struct {
	cas.Store
	*testpairs.Gate
}

func (s gated) Get(ctx context.Context, key string) (cas.Snapshot, error) {
	s.Pass()
	return s.Store.Get(ctx, key)
}

func (s gated) Put(ctx context.Context, key string, data []byte, version string) (string, error) {
	s.Pass()
	return s.Store.Put(ctx, key, data, version)
}

func TestPairs(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newServer()
		testpairs.Run(t, testpairs.Backend{
			Connect: func(g *testpairs.Gate) testpairs.Client {
				return testpairs.Client{New: func(opts ...fencelock.Option) (testpairs.Locker, error) {
					return cas.New(gated{s, g}, opts...)
				}}
			},
			Ahead: testpairs.Minute,
		})
	})
}
