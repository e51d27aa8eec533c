//go:build unix

package main

import (
	"context"
	"crypto/tls"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/etcd"
	pause "github.com/fencelock/fencelock/internal/backoff"
)

func openEtcd(a address, opts []fencelock.Option) (backend, error) {
	var encryption *tls.Config
	if a.scheme == "etcds" {
		var err error
		if encryption, err = a.tls(); err != nil {
			return backend{}, err
		}
	}
	if err := a.plain(); err != nil {
		return backend{}, err
	}
	config := etcdConfig(a.ports("2379"), encryption)
	if a.user != nil {
		config.Username = a.user.Username()
		config.Password, _ = a.user.Password()
	}
	if len(config.Endpoints) > 1 {
		config.DialOptions = append(config.DialOptions, grpc.WithChainUnaryInterceptor(logInAtVoter))
	}
	client, err := clientv3.New(config) // if there is a user, it connects to the servers
	if err != nil {
		return backend{}, failure{exitUnreachable, err}
	}
	l, err := etcd.New(client, opts...)
	return with(l, err, func() { _ = client.Close() })
}

// logInAtVoter repeats a login that a learner has refused, until ctx ends. The client takes turns
// among the members that it has reached, and the pauses let it reach the others. Its own error
// value is of no use, because etcd 3.6 has changed its code and its name.
func logInAtVoter(
	ctx context.Context, method string, request, reply any,
	conn *grpc.ClientConn, send grpc.UnaryInvoker, opts ...grpc.CallOption,
) error {
	_, isLogin := request.(*pb.AuthenticateRequest)
	for pauses := (pause.Backoff{Min: 5 * time.Millisecond, Max: 250 * time.Millisecond}); ; {
		err := send(ctx, method, request, reply, conn, opts...)
		atLearner := err != nil && rpctypes.ErrorDesc(err) == "etcdserver: rpc not supported for learner"
		if !isLogin || !atLearner || pauses.Sleep(ctx) != nil {
			return err
		}
	}
}

func etcdConfig(members []string, encryption *tls.Config) clientv3.Config {
	// Without MinConnectTimeout, each attempt to connect would get only as long as the pause.
	reconnect := grpc.ConnectParams{Backoff: backoff.DefaultConfig, MinConnectTimeout: 20 * time.Second}
	reconnect.Backoff.MaxDelay = 2 * time.Second // by default, gRPC pauses for up to two minutes
	return clientv3.Config{
		Endpoints: members, DialTimeout: defTimeout, TLS: encryption,
		DialKeepAliveTime: 10 * time.Second, DialKeepAliveTimeout: 2 * time.Second, // to notice a member that hangs
		DialOptions: []grpc.DialOption{grpc.WithConnectParams(reconnect)},
		Logger:      zap.NewNop(), // the client prints errors that it also returns
	}
}
