package main

import (
	"context"
	"time"

	gozk "github.com/go-zookeeper/zk"

	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/zk"
)

func init() {
	starters["zk"] = func(m *machine) server {
		s := testserver.StartZooKeeper(m, "forceSync=yes") // as users run it
		return server{hosts: []string{s.Addr()}}
	}
	register(
		contender{who: "fencelock/zk", kind: "zk", open: ourZK, store: openZKStore},
		contender{who: "go-zookeeper Lock", kind: "zk", peer: true, open: openZKLock, store: openZKStore},
	)
}

func ourZK(addrs []string) (locker, error) {
	l, err := zk.New(addrs)
	return ours{l, func() error { return nil }}, err
}

type zkLock struct{ *gozk.Conn }

type silent struct{}

func (silent) Printf(string, ...any) {}

func dialZK(addrs []string) (*gozk.Conn, error) {
	c, events, err := gozk.Connect(addrs, 10*time.Second, gozk.WithLogger(silent{}))
	if err != nil {
		return nil, err
	}
	go func() {
		for range events { //nolint:revive // nobody wants them
		}
	}()
	return c, nil
}

func openZKLock(addrs []string) (locker, error) {
	c, err := dialZK(addrs)
	return zkLock{c}, err
}

// Lock waits without ctx, which the recipe has not.
func (z zkLock) Lock(_ context.Context, name string) (func(context.Context) error, error) {
	l := gozk.NewLock(z.Conn, "/"+name, gozk.WorldACL(gozk.PermAll))
	if err := l.Lock(); err != nil {
		return nil, err
	}
	return func(context.Context) error { return l.Unlock() }, nil
}

func (z zkLock) Close() error { z.Conn.Close(); return nil }
