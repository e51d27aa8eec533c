//go:build linux

// docs/consensus.md quotes this file.

package failover

import (
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/etcd"
	"github.com/fencelock/fencelock/zk"
)

const etcdTTL = 30 * time.Second // with less, one member that hangs can cost the held locks

func openEtcd(members []string) (*etcd.Locker, *clientv3.Client, error) {
	// By default, gRPC pauses for up to two minutes, so a short outage can cost the locks.
	pauses := backoff.DefaultConfig // from google.golang.org/grpc/backoff
	pauses.MaxDelay = 2 * time.Second
	reconnect := grpc.ConnectParams{Backoff: pauses, MinConnectTimeout: 20 * time.Second}
	client, err := clientv3.New(clientv3.Config{
		Endpoints:   members, // the addresses of all members, such as etcd1:2379
		DialOptions: []grpc.DialOption{grpc.WithConnectParams(reconnect)},
		// With these two settings, the client notices a member that hangs.
		DialKeepAliveTime: 10 * time.Second, DialKeepAliveTimeout: 2 * time.Second,
	})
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
