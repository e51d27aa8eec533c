//go:build linux

// These are the set-ups of docs/consensus.md, which quotes that of ZooKeeper.

package failover

import (
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/etcd"
	"github.com/fencelock/fencelock/zk"
)

const etcdTTL = 30 * time.Second // with less, held locks can be lost if one member hangs

func openEtcd(members []string) (*etcd.Locker, *clientv3.Client, error) {
	client, err := etcd.NewClient(clientv3.Config{Endpoints: members}) // all, such as etcd1:2379
	if err != nil {
		return nil, nil, err
	}
	locker, err := etcd.New(client, fencelock.TTL(etcdTTL))
	return locker, client, err
}

// A third of the TTL must outlast the loss of a leader, which can take 15 s.
const zkTTL = time.Minute // needs maxSessionTimeout=60000 on each server

func openZooKeeper(servers []string) (*zk.Locker, error) {
	return zk.New(servers, fencelock.TTL(zkTTL)) // all their addresses, such as zk1:2181
}
