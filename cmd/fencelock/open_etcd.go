//go:build unix

package main

import (
	"context"
	"crypto/tls"
	"slices"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/etcd"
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
	if a.user != nil && len(config.Endpoints) > 1 { // a learner would refuse logins and heartbeats
		learner := make(map[string]func() bool)
		for _, member := range config.Endpoints {
			learner[member] = sync.OnceValue(func() bool { return isLearner(member, encryption) })
			go learner[member]() // all at once, because each that is down takes a second
		}
		if voters := slices.DeleteFunc(a.ports("2379"), func(m string) bool { return learner[m]() }); len(voters) > 0 {
			config.Endpoints = voters
		}
	}
	client, err := etcd.NewClient(config) // if there is a user, it connects to the servers
	if err != nil {
		return backend{}, failure{exitUnreachable, err}
	}
	l, err := etcd.New(client, opts...)
	return with(l, err, func() { _ = client.Close() })
}

// isLearner matches the refusal's text, because its code differs between etcd 3.5 and 3.6.
func isLearner(member string, encryption *tls.Config) bool {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	config := etcdConfig([]string{member}, encryption)
	config.Context = ctx
	client, err := etcd.NewClient(config)
	if err == nil {
		defer func() { _ = client.Close() }()
		_, err = pb.NewClusterClient(client.ActiveConnection()).MemberList(ctx, new(pb.MemberListRequest))
	}
	return err != nil && rpctypes.ErrorDesc(err) == rpctypes.ErrorDesc(rpctypes.ErrGRPCNotSupportedForLearner)
}

func etcdConfig(members []string, encryption *tls.Config) clientv3.Config {
	return clientv3.Config{
		Endpoints: members, DialTimeout: defTimeout, TLS: encryption,
		Logger: zap.NewNop(), // the client prints errors that it also returns
	}
}
