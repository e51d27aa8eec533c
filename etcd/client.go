package etcd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
)

// NewClient is [clientv3.New] for a client that notices a member that hangs, and reconnects soon
// after an outage. With etcd's defaults, either can make you lose held locks. The client is yours;
// close it after its Locker.
//
// If they are zero, DialKeepAliveTime becomes 10 s, and DialKeepAliveTimeout 2 s. That assumes a
// TTL of 30 s or more. The backoff between attempts to connect is at most 2 s, unless your
// DialOptions set another one.
//
// Leave config.Context nil. If it ends, as on a signal, the Locker loses all its locks.
//
// If the client has a password, NewClient logs in, and gives up after DialTimeout, or 10 s if that
// is zero. Leave etcd's learners out of Endpoints then. A learner refuses logins, and can make you
// lose held locks.
func NewClient(config clientv3.Config) (*clientv3.Client, error) {
	config.DialKeepAliveTime = cmp.Or(config.DialKeepAliveTime, 10*time.Second) // gRPC's minimum
	config.DialKeepAliveTimeout = cmp.Or(config.DialKeepAliveTimeout, 2*time.Second)

	// Without MinConnectTimeout, each attempt to connect would get only as long as the backoff.
	reconnect := grpc.ConnectParams{Backoff: backoff.DefaultConfig, MinConnectTimeout: 20 * time.Second}
	reconnect.Backoff.MaxDelay = 2 * time.Second // by default, up to two minutes
	ours := []grpc.DialOption{grpc.WithConnectParams(reconnect)}
	config.DialOptions = append(ours, config.DialOptions...) // a later option wins

	if config.Password != "" { // by default, the login waits for a member forever, and logs nothing
		config.DialTimeout = cmp.Or(config.DialTimeout, 10*time.Second)
	}
	client, err := clientv3.New(config)
	if errors.Is(err, context.DeadlineExceeded) {
		return nil, fmt.Errorf("fencelock: etcd.NewClient: no member of %q has answered in time; "+
			"check the addresses and TLS, or raise DialTimeout: %w", config.Endpoints, err)
	}
	return client, err
}
