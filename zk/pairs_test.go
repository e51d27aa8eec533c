package zk_test

import (
	"testing"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testpairs"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/zk"
)

func TestPairs(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	t.Parallel()
	z := testserver.SharedZooKeeper(t)
	testpairs.Run(t, testpairs.Backend{
		Connect: func(g *testpairs.Gate) testpairs.Client {
			addrs := []string{g.Via(t, z.Addr())}
			return testpairs.Client{New: func(opts ...fencelock.Option) (testpairs.Locker, error) {
				return zk.New(addrs, append(opts, patient)...)
			}}
		},
		Allowed:  []testpairs.Exception{testpairs.NoTokenYet, testpairs.TokenOfGoneReaders, testpairs.CountOfReaders},
		Sessions: true,
	})
}
