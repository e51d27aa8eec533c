package zk_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

// The request that ends 46 readers has 256 KiB plus 5 bytes if the prefix has this length. That is
// the excess at which go-zookeeper panics, instead of returning an error.
const crowdOfReaders, fatalPrefixLength = 46, 5385

// shareWithPrefixOf returns a Locker whose prefix has length bytes, and its readers of "n".
func shareWithPrefixOf(t *testing.T, length int) (fencelock.Breaker, []fencelock.Lock) {
	t.Helper()
	prefix := (testserver.Prefix(t) + longPrefix)[:length]
	l := open(t, one(testserver.SharedZooKeeper(t)), fencelock.Prefix(prefix))
	var readers []fencelock.Lock
	for range crowdOfReaders {
		readers = append(readers, acquire(t, l, "n", fencelock.Shared()))
	}
	return l, readers
}

func requireReaders(t *testing.T, l fencelock.Inspector, want int) {
	t.Helper()
	status, err := l.Status(long(t), "n")
	require.NoError(t, err)
	require.Equal(t, want, status.Shared)
}

func TestBreakEndsAsManyReadersAsFitInOneRequest(t *testing.T) {
	t.Parallel()
	l, readers := shareWithPrefixOf(t, fatalPrefixLength-1)
	require.NoError(t, l.Break(long(t), "n", readers[0].Token()))
	requireReaders(t, l, 0)
}

func TestBreakRefusesMoreReadersThanFitInOneRequest(t *testing.T) {
	t.Parallel()
	l, readers := shareWithPrefixOf(t, fatalPrefixLength)
	token := readers[0].Token()
	require.ErrorContains(t, l.Break(long(t), "n", token), "46 readers hold or await it")
	requireReaders(t, l, crowdOfReaders)

	release(t, readers[0])
	require.NoError(t, l.Break(long(t), "n", token))
	requireReaders(t, l, 0)
}
