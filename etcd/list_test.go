package etcd_test

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/etcd"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

func list(t *testing.T, l fencelock.Lister, prefix string) map[string]fencelock.Status {
	t.Helper()
	listed := make(map[string]fencelock.Status)
	for e, err := range l.List(long(t), prefix) {
		require.NoError(t, err)
		require.NotContains(t, listed, e.Name)
		listed[e.Name] = e.Status
	}
	return listed
}

func TestListYieldsOnlyLocks(t *testing.T) {
	t.Parallel()
	e := testserver.StartEtcd(t)
	c, ctx, all := client(t, e.Addr()), long(t), fencelock.Prefix("")
	l := open(t, one(e), all, fencelock.Holder("me"))
	held := acquire(t, l, "a#1-0%25")
	release(t, acquire(t, l, "kept", fencelock.MinHold(time.Hour)))
	fence, err := etcd.NewFence(c, all)
	require.NoError(t, err)
	require.NoError(t, fence.Put(ctx, "fenced#1-0", 1, "data", "value"))
	tokens, err := etcd.NewTokens(c, all)
	require.NoError(t, err)
	_, err = tokens.Next(ctx, "n")
	require.NoError(t, err)
	for _, key := range []string{"ticket#12-3", "page#top", "100%#1-0", "dead%shared", "\xff\xff"} {
		_, err = c.Put(ctx, key, "foreign")
		require.NoError(t, err)
	}

	listed := list(t, l, "")
	require.ElementsMatch(t, []string{held.Name(), "kept"}, slices.Collect(maps.Keys(listed)))
	require.Equal(t, held.Token(), listed[held.Name()].Token)
	require.Equal(t, "me", listed["kept"].Holder)
	require.Greater(t, listed["kept"].For, 50*time.Minute)
	require.Len(t, list(t, l, "a#"), 1)
}

func TestListFailsIfItCannotReadALockThatItHasFound(t *testing.T) {
	t.Parallel()
	e, prefix := testserver.SharedEtcd(t), fencelock.Prefix(testserver.Prefix(t))
	acquire(t, openPatient(t, e, prefix), "n")
	l := tapped(t, e, refuses(func(txn *pb.TxnRequest) error {
		if txn.Success[0].GetRequestRange().GetLimit() == etcd.PageKeys {
			return nil
		}
		return rpctypes.ErrGRPCPermissionDenied
	}), prefix)
	var errs []error
	for _, err := range l.List(long(t), "") {
		errs = append(errs, err)
	}
	require.Len(t, errs, 1)
	require.ErrorIs(t, errs[0], rpctypes.ErrPermissionDenied)
}

// The keys are written by hand, because 40,000 calls of Acquire would take too long.
func TestListReadsPagesAndTheServerCountsEachKeyOnlyAFewTimes(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	// Not parallel: it keeps both processors busy, and other tests would lose their locks.
	e := testserver.StartEtcd(t, testserver.EtcdCheapPasswords, "--max-txn-ops=1000")
	c := client(t, e.Addr())
	granted, err := c.Grant(long(t), 3600)
	require.NoError(t, err)
	var puts []clientv3.Op
	waiters := make(map[string]int)
	enter := func(name string, keys int) {
		for slot := range keys {
			key := fmt.Sprint(etcd.QueuePrefix("fencelock/"+name), etcd.Hex(int64(granted.ID)), "-", slot)
			puts = append(puts, clientv3.OpPut(key, strings.Repeat("0", 32)+" holder", clientv3.WithLease(granted.ID)))
		}
		waiters[name] = keys - 1
	}
	for i := range 36_000 {
		if name := fmt.Sprintf("orders/%016b", i); i%100 == 0 {
			enter(name, 1)
		} else {
			puts = append(puts, clientv3.OpPut("fencelock/"+name+"%claimed", ""))
		}
	}
	enter(strings.Repeat("long", 100), 2500)
	enter("z\xff\xff", 1500)
	enter("{", 1)
	enter("\xff", 1)
	for batch := range slices.Chunk(puts, 1000) {
		_, err = c.Txn(long(t)).Then(batch...).Commit()
		require.NoError(t, err)
	}
	e.RequirePassword("fencelock/") // so no request may leave the prefix

	var requests, counted int
	l, err := etcd.New(loggedIn(t, e, testserver.EtcdUser, answers(func(request, answer any) {
		requests++
		if txn, ok := request.(*pb.TxnRequest); ok && len(txn.Success) == 1 {
			page := answer.(*pb.TxnResponse).Responses[0].GetResponseRange()
			counted += int(page.Count)
			require.LessOrEqual(t, len(page.Kvs), 1000)
		}
	})))
	require.NoError(t, err)
	got := make(map[string]int)
	for name, status := range list(t, l, "") {
		got[name] = status.Waiters
	}
	require.Equal(t, waiters, got)
	t.Logf("%d keys: %d requests, %d counted", len(puts), requests, counted)
	require.Less(t, requests, 300)
	require.Less(t, counted, 8*len(puts), "20 times as many, if each range went to the end")

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	for _, err = range l.List(ctx, "") {
		cancel()
	}
	require.ErrorIs(t, err, context.Canceled)
}
