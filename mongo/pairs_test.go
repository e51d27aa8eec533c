package mongo

import (
	"testing"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testpairs"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

func TestPairs(t *testing.T) {
	addr := testserver.SharedMongoDB(t).Addr()
	name := migrated(t, direct(addr)).Name()
	testpairs.Run(t, testpairs.Backend{
		Connect: func(g *testpairs.Gate) testpairs.Client {
			locks := connect(t, direct(g.Via(t, addr))).Collection(name)
			return testpairs.Client{New: func(opts ...fencelock.Option) (testpairs.Locker, error) { return New(locks, opts...) }}
		},
		Ahead: testpairs.Minute,
	})
}
