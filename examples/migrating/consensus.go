package migrating

import (
	"context"
	"time"

	gozk "github.com/go-zookeeper/zk"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/etcd"
	"github.com/fencelock/fencelock/zk"
)

func etcdOld(ctx context.Context, client *clientv3.Client, report func(context.Context) error) error {
	session, err := concurrency.NewSession(client, concurrency.WithTTL(30))
	if err != nil {
		return err
	}
	defer session.Close()
	mutex := concurrency.NewMutex(session, "/locks/report")
	if err := mutex.Lock(ctx); err != nil {
		return err
	}
	defer mutex.Unlock(ctx)
	return report(ctx) // look at session.Done now and then
}

func etcdNew(ctx context.Context, client *clientv3.Client, report func(context.Context, fencelock.Token) error) error {
	locker, err := etcd.New(client) // it renews its etcd lease itself
	if err != nil {
		return err
	}
	return fencelock.WithLock(ctx, locker, "report", report)
}

func zkOld(conn *gozk.Conn, report func() error) error {
	lock := gozk.NewLock(conn, "/locks/report", gozk.WorldACL(gozk.PermAll))
	if err := lock.Lock(); err != nil { // waits forever
		return err
	}
	defer lock.Unlock()
	return report() // look at the session's events
}

func zkNew(ctx context.Context, servers []string, report func(context.Context, fencelock.Token) error) error {
	locker, err := zk.New(servers, fencelock.Prefix("locks/")) // it opens its own session
	if err != nil {
		return err
	}
	defer func() {
		closing, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
		defer cancel()
		_ = locker.Close(closing)
	}()
	return fencelock.WithLock(ctx, locker, "report", report)
}
