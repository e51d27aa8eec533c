package etcd

import (
	"context"
	"strings"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/fencelock/fencelock/internal/lease"
)

// All who share a lock have the same token. It is stored in a record beside the queue:
//
//   - The first one who gets a shared lock writes the record. Its own revision gives the token. Those who come later read it.
//   - The record is deleted together with the last shared key in the queue. If its holder dies, the record stays.
//   - Therefore, an exclusive lock is only granted when the record does not exist or has been deleted.
//
// So the token in the record is never older than the last exclusive lock. A request to write or to delete the record has no
// effect if the key of its attempt does not exist any more. Otherwise a late one could make tokens fall.

// CanShare implements lease.Sharer.
func (d *driver) CanShare() error { return nil }

// sharedTokenKey is the key of the record.
func sharedTokenKey(key string) string { return sibling(key, "shared") }

func isShared(kv *mvccpb.KeyValue, key string) bool {
	return strings.HasPrefix(string(kv.Key), sharedPrefix(key))
}

// settleToken brings the record in line with a new grant. That takes a request for the first one who shares a lock, and for
// an exclusive lock if those who shared it before have died.
func (d *driver) settleToken(ctx context.Context, a *attempt, g *lease.Grant) error {
	for a.request.Shared || a.sharedToken != nil {
		record := sharedTokenKey(a.request.Key)
		var version int64
		change := clientv3.OpPut(record, digits(g.First))
		switch {
		case !a.request.Shared:
			version, change = a.sharedToken.ModRevision, clientv3.OpDelete(record)
		case a.sharedToken != nil:
			token, err := parse(a.sharedToken.Value)
			if err != nil || token >= a.request.Min {
				g.First, g.Last = token, token
				return err
			}
			version = a.sharedToken.ModRevision
		}
		resp, _, err := d.transact(ctx,
			[]clientv3.Cmp{a.isInQueue(), clientv3.Compare(clientv3.ModRevision(record), "=", version)}, []clientv3.Op{change}, nil)
		if err != nil || resp.Succeeded {
			return err
		}
		if err := d.findPredecessor(ctx, a); err != nil { // somebody else has changed the record
			return err
		}
	}
	return nil
}

// leaveRequests returns the requests that remove the attempt from the queue.
func (a *attempt) leaveRequests() []clientv3.Op {
	ops := []clientv3.Op{clientv3.OpDelete(a.key)}
	if a.request.Shared {
		onlyOne := clientv3.Compare(clientv3.CreateRevision(sharedPrefix(a.request.Key)), "=", a.revision).WithPrefix()
		ops = append(ops, clientv3.OpTxn([]clientv3.Cmp{onlyOne}, []clientv3.Op{clientv3.OpDelete(sharedTokenKey(a.request.Key))}, nil))
	}
	return ops
}
