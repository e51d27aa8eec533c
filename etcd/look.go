package etcd

import (
	"context"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// Look implements lease.Looker.
func (d *driver) Look(ctx context.Context, _ string, keys []string) (free []int, err error) {
	counts := make([]clientv3.Op, len(keys))
	for i, key := range keys {
		counts[i] = clientv3.OpGet(queuePrefix(key), clientv3.WithPrefix(), clientv3.WithCountOnly())
	}
	resp, _, err := d.transact(ctx, nil, counts, nil)
	if err != nil {
		return nil, err
	}
	for i, r := range resp.Responses {
		if r.GetResponseRange().Count == 0 {
			free = append(free, i)
		}
	}
	return free, nil
}
