//go:build unix

package main

import (
	"crypto/tls"
	"time"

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
	config := clientv3.Config{
		Endpoints: a.ports("2379"), DialTimeout: defTimeout, TLS: encryption,
		DialKeepAliveTime: 10 * time.Second, DialKeepAliveTimeout: 2 * time.Second, // to notice a member that hangs
		Logger: zap.NewNop(), // the client prints errors that it also returns
	}
	if a.user != nil {
		config.Username = a.user.Username()
		config.Password, _ = a.user.Password()
	}
	client, err := clientv3.New(config) // if there is a user, it connects to the servers
	if err != nil {
		return backend{}, failure{exitUnreachable, err}
	}
	l, err := etcd.New(client, opts...)
	return with(l, err, func() { _ = client.Close() })
}
