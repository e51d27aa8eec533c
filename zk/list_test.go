package zk_test

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	gozk "github.com/go-zookeeper/zk"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/zk"
)

// list returns the names, and the error that ends the list.
func list(t *testing.T, l fencelock.Lister, prefix string) (names []string, _ error) {
	for e, err := range l.List(long(t), prefix) {
		if err != nil {
			return names, err
		}
		require.Equal(t, e.Shortened, strings.Contains(e.Name, "%~"))
		names = append(names, e.Name)
	}
	return names, nil
}

func TestListYieldsOnlyLocksOfItsPrefix(t *testing.T) {
	z, folder := testserver.SharedZooKeeper(t), testserver.Prefix(t)
	c, prefix := client(t, z.Addr()), fencelock.Prefix(folder)
	l, stemmed := open(t, one(z), prefix), open(t, one(z), fencelock.Prefix(folder+"stem-"))
	acquire(t, l, "_a/b")
	acquire(t, stemmed, "n")
	fence, err := zk.NewFence(c, prefix)
	require.NoError(t, err)
	require.NoError(t, fence.Admit(long(t), "_c_00112233445566778899aabbccddeeff-lock-1", 1))
	for _, path := range []string{"foreign", "foreign/child", "100%"} {
		_, err = c.Create("/"+folder+path, nil, gozk.FlagPersistent, gozk.WorldACL(gozk.PermAll))
		require.NoError(t, err)
	}
	names, err := list(t, l, "")
	require.NoError(t, err)
	require.ElementsMatch(t, []string{"_a/b", "stem-n"}, names)

	_, err = c.Create("/"+folder+"closed", nil, gozk.FlagPersistent, gozk.WorldACL(gozk.PermCreate))
	require.NoError(t, err)
	names, err = list(t, l, "")
	require.ErrorIs(t, err, gozk.ErrNoAuth)
	require.ErrorContains(t, err, "/closed")
	require.Len(t, names, 2)

	names, err = list(t, stemmed, "")
	require.NoError(t, err)
	require.Equal(t, []string{"n"}, names)
}

func TestListShortensANameThatIsCutInsideAnEscapedByte(t *testing.T) {
	l := open(t, one(testserver.SharedZooKeeper(t)), fencelock.Prefix(testserver.Prefix(t)))
	for _, begin := range []string{"a", "bb", "ccc"} {
		acquire(t, l, begin+strings.Repeat("/", 100))
		names, err := list(t, l, begin+"/")
		require.NoError(t, err)
		require.Len(t, names, 1)
		require.Regexp(t, "^"+begin+"/{32,33}%~[0-9a-f]{64}$", names[0])
	}
}

func TestListReadsPageByPageAndGoesOnInAnotherSession(t *testing.T) {
	z, prefix := testserver.SharedZooKeeper(t), fencelock.Prefix(testserver.Prefix(t))
	holder := open(t, one(z), prefix)
	var want, got []string
	for i := range 100 {
		want = append(want, acquire(t, holder, fmt.Sprint(i)).Name())
	}
	var requests atomic.Int32
	l := expectingNewNames(t, z.Addr(), prefix, counting(&requests)) // so it has a session
	requests.Store(0)
	for e, err := range l.List(long(t), "") {
		require.NoError(t, err)
		if got = append(got, e.Name); len(got) == 1 {
			require.Less(t, int(requests.Load()), len(want))
			require.NoError(t, l.Close(long(t)))
		}
	}
	require.ElementsMatch(t, want, got)

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var err error
	for _, err = range holder.List(ctx, "") {
		cancel()
	}
	require.ErrorIs(t, err, context.Canceled)
}
