package etcd

import (
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/fencelock/fencelock"
)

// lockQueue is what the server has for one lock.
type lockQueue struct {
	keys    []*mvccpb.KeyValue // the oldest first
	holders int                // how many of the first keys belong to those who have the lock
	record  *mvccpb.KeyValue   // of the shared token, or nil
}

// inspectRequests returns the requests whose responses queueOf takes.
func inspectRequests(key string) []clientv3.Op {
	return []clientv3.Op{
		clientv3.OpGet(queuePrefix(key), clientv3.WithPrefix(), clientv3.WithSort(clientv3.SortByCreateRevision, clientv3.SortAscend)),
		clientv3.OpGet(sharedTokenKey(key)),
	}
}

func queueOf(key string, responses []*pb.ResponseOp) lockQueue {
	q := lockQueue{keys: responses[0].GetResponseRange().Kvs, record: seen(responses, 1)}
	for q.holders < len(q.keys) && isShared(q.keys[q.holders], key) {
		q.holders++
	}
	q.holders = max(q.holders, min(1, len(q.keys)))
	return q
}

func (d *driver) inspect(ctx context.Context, key string) (lockQueue, error) {
	resp, err := commit(ctx, d.client, nil, inspectRequests(key), nil)
	if err != nil {
		return lockQueue{}, err
	}
	return queueOf(key, resp.Responses), nil
}

// Status implements lease.Inspector.
func (d *driver) Status(ctx context.Context, key string) (s fencelock.Status, err error) {
	if err = d.calls.enter(ctx); err != nil {
		return s, err
	}
	defer d.calls.leave(ctx)
	q, err := d.inspect(ctx, key)
	if err != nil || len(q.keys) == 0 {
		return s, err
	}
	return d.statusOf(ctx, key, q, make(timesLeft))
}

// timesLeft has the leases that the server has been asked about, by their id.
type timesLeft map[int64]time.Duration

// statusOf describes a queue that is not empty. It asks about the leases that are not in left yet.
func (d *driver) statusOf(ctx context.Context, key string, q lockQueue, left timesLeft) (s fencelock.Status, err error) {
	s.Held, s.Holder, s.Waiters = true, holderOf(q.keys[0]), len(q.keys)-q.holders
	if !isShared(q.keys[0], key) {
		s.Token, err = firstToken(q.keys[0].CreateRevision)
	} else {
		s.Shared = q.holders
		if q.record != nil { // otherwise the first one who shares the lock is about to write it
			s.Token, err = parse(q.record.Value)
		}
	}
	if err != nil {
		return s, err
	}
	for _, kv := range q.keys[:q.holders] {
		if _, asked := left[kv.Lease]; !asked && kv.Lease != 0 { // a key without a lease does not expire
			resp, failed := preferLeader(ctx, func(ctx context.Context) (*clientv3.LeaseTimeToLiveResponse, error) {
				return d.client.TimeToLive(ctx, clientv3.LeaseID(kv.Lease))
			})
			if failed != nil {
				return s, failed
			}
			left[kv.Lease] = time.Duration(resp.TTL) * time.Second
		}
		s.For = max(s.For, left[kv.Lease])
	}
	return s, nil
}

// Break implements lease.Inspector. If a lock is shared, it deletes all shared keys, and those of processes that are waiting
// queue again. If the record of the token stayed, the next ones would get the same token.
func (d *driver) Break(ctx context.Context, key string, first fencelock.Token) error {
	if err := d.calls.enter(ctx); err != nil {
		return err
	}
	defer d.calls.leave(ctx)
	q, err := d.inspect(ctx, key)
	if err != nil || len(q.keys) == 0 {
		return err
	}
	var allowed clientv3.Cmp
	var deletes []clientv3.Op
	if holder := q.keys[0]; isShared(holder, key) {
		allowed = clientv3.Compare(clientv3.Value(sharedTokenKey(key)), "=", digits(first))
		deletes = []clientv3.Op{clientv3.OpDelete(sharedPrefix(key), clientv3.WithPrefix()), clientv3.OpDelete(sharedTokenKey(key))}
	} else {
		if token, err := firstToken(holder.CreateRevision); err != nil || token != first {
			return err
		}
		if isKept(holder) && holder.Lease != 0 { // a key from another cluster can lack its lease
			return d.endKept(ctx, holder.Lease)
		}
		allowed = clientv3.Compare(clientv3.CreateRevision(string(holder.Key)), "=", holder.CreateRevision) // it may have been created again
		deletes = []clientv3.Op{clientv3.OpDelete(string(holder.Key))}
	}
	_, err = commit(ctx, d.client, []clientv3.Cmp{allowed}, deletes, nil)
	return err
}
