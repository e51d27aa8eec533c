package etcd

import (
	"context"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/fencelock/fencelock"
)

// inspect returns the keys in the queue of a lock, and the record of the shared token, or nil. The first holders keys belong to
// those who have the lock.
func (d *driver) inspect(ctx context.Context, key string) (queue []*mvccpb.KeyValue, holders int, record *mvccpb.KeyValue, err error) {
	resp, err := d.client.Txn(ctx).Then(
		clientv3.OpGet(queuePrefix(key), clientv3.WithPrefix(), clientv3.WithSort(clientv3.SortByCreateRevision, clientv3.SortAscend)),
		clientv3.OpGet(sharedTokenKey(key))).Commit()
	if err != nil {
		return nil, 0, nil, err
	}
	queue = resp.Responses[0].GetResponseRange().Kvs
	for holders < len(queue) && isShared(queue[holders], key) {
		holders++
	}
	return queue, max(holders, min(1, len(queue))), seen(resp.Responses, 1), nil
}

// Status implements lease.Inspector.
func (d *driver) Status(ctx context.Context, key string) (s fencelock.Status, err error) {
	if err = d.calls.enter(ctx); err != nil {
		return s, err
	}
	defer d.calls.leave()
	queue, holders, record, err := d.inspect(ctx, key)
	if err != nil || len(queue) == 0 {
		return s, err
	}
	s.Held, s.Holder, s.Waiters = true, holderOf(queue[0]), len(queue)-holders
	if !isShared(queue[0], key) {
		s.Token, err = firstToken(queue[0].CreateRevision)
	} else {
		s.Shared = holders
		if record != nil { // otherwise the first one who shares the lock is about to write it
			s.Token, err = parse(record.Value)
		}
	}
	asked := map[int64]bool{0: true} // a key without a lease does not expire
	for _, kv := range queue[:holders] {
		if err != nil || asked[kv.Lease] {
			continue
		}
		asked[kv.Lease] = true
		var left *clientv3.LeaseTimeToLiveResponse
		if left, err = d.client.TimeToLive(ctx, clientv3.LeaseID(kv.Lease)); err == nil {
			s.For = max(s.For, time.Duration(left.TTL)*time.Second)
		}
	}
	return s, err
}

// Break implements lease.Inspector. If a lock is shared, it deletes all shared keys, and those of processes that are waiting
// queue again. If the record of the token stayed, the next ones would get the same token.
func (d *driver) Break(ctx context.Context, key string, first fencelock.Token) error {
	if err := d.calls.enter(ctx); err != nil {
		return err
	}
	defer d.calls.leave()
	queue, _, _, err := d.inspect(ctx, key)
	if err != nil || len(queue) == 0 {
		return err
	}
	var allowed clientv3.Cmp
	var deletes []clientv3.Op
	if holder := queue[0]; isShared(holder, key) {
		allowed = clientv3.Compare(clientv3.Value(sharedTokenKey(key)), "=", digits(first))
		deletes = []clientv3.Op{clientv3.OpDelete(sharedPrefix(key), clientv3.WithPrefix()), clientv3.OpDelete(sharedTokenKey(key))}
	} else {
		if token, err := firstToken(holder.CreateRevision); err != nil || token != first {
			return err
		}
		if isKept(holder) {
			return d.endKept(ctx, holder.Lease)
		}
		allowed = clientv3.Compare(clientv3.CreateRevision(string(holder.Key)), "=", holder.CreateRevision) // it may have been created again
		deletes = []clientv3.Op{clientv3.OpDelete(string(holder.Key))}
	}
	_, err = d.client.Txn(ctx).If(allowed).Then(deletes...).Commit()
	return err
}
