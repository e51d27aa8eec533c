package etcd

import (
	"context"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// Held implements lease.Looker.
func (d *driver) Held(ctx context.Context, _ string, keys []string) (held []bool, err error) {
	var counts []clientv3.Op
	for _, key := range keys {
		counts = append(counts, clientv3.OpGet(queuePrefix(key), clientv3.WithPrefix(), clientv3.WithCountOnly()))
	}
	resp, _, err := d.transact(ctx, nil, counts, nil)
	if err != nil {
		return nil, err
	}
	for _, r := range resp.Responses {
		held = append(held, r.GetResponseRange().Count > 0)
	}
	return held, nil
}
