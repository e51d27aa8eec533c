package zk

import (
	"context"
	"strings"
	"testing"

	gozk "github.com/go-zookeeper/zk"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

func TestAWaiterForgetsAHolderThatHasGone(t *testing.T) {
	timeout := context.DeadlineExceeded
	var a attempt
	for i, read := range []struct {
		name, data string
		err        error
		want       string
	}{
		{"1", "first", nil, "first"},
		{"1", "", timeout, "first"},
		{"2", "", timeout, ""}, // a listing has shown another holder
		{"2", "second", nil, "second"},
		{"2", "", gozk.ErrNoNode, ""},
		{"2", "", timeout, ""},
	} {
		got := a.rememberHolder(read.name, node{data: read.data}, read.err)
		require.Equal(t, read.want, got, "read %d", i)
	}
}

// A heartbeat is sent in one session, and says nothing about the locks of another.
func TestARenewalOfTwoSessionsLosesOnlyTheLocksOfTheEndedOne(t *testing.T) {
	t.Parallel()
	l, err := New([]string{testserver.SharedZooKeeper(t).Addr()})
	d, ctx := testlock.Open(t, l, err).driver, testlock.Long(t)
	var rs []lease.Request
	var gs []lease.Grant
	take := func(id string) *attempt {
		r := lease.Request{
			Key: l.engine.Key(testserver.Prefix(t) + id), Attempt: strings.Repeat(id, idLength), Tokens: 1,
		}
		g, failed := d.Try(ctx, r)
		require.NoError(t, failed)
		rs, gs = append(rs, r), append(gs, g)
		return g.State.(*attempt)
	}
	require.NoError(t, take("1").session.Close(ctx))
	take("2")

	errs := make([]error, 2)
	d.Renew(ctx, rs, gs, errs)
	var lost *fencelock.LostError
	require.ErrorAs(t, errs[0], &lost)
	require.Equal(t, fencelock.SessionGone, lost.Reason)
	require.NoError(t, errs[1])
	require.NoError(t, d.Release(ctx, rs[1], gs[1]))
}

// A listing without a predecessor may come from a server that is behind. Unless a write has been
// confirmed lately, only the leader can tell that the node and its session still exist.
func TestNoGrantIfTheLeaderDoesNotConfirmTheNode(t *testing.T) {
	t.Parallel()
	l, err := New([]string{testserver.SharedZooKeeper(t).Addr()})
	d, ctx := testlock.Open(t, l, err).driver, testlock.Long(t)
	a, err := d.newAttempt(lease.Request{
		Key: l.engine.Key(testserver.Prefix(t)), Attempt: strings.Repeat("1", idLength), Tokens: 1,
	})
	require.NoError(t, err)
	defer d.forget(a)
	a.node, a.zxid = nodeName(a.request)+"0000000000", 1 // the leader has no such node
	require.Zero(t, a.session.Confirmed())

	_, err = d.hold(ctx, a)
	require.ErrorIs(t, err, fencelock.ErrLost)
	require.NotEqual(t, holding, a.state)
}
