package main

import (
	"cmp"
	"context"
	"log"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/etcd"
	clientv3 "go.etcd.io/etcd/client/v3"
)

func main() {
	if err := run(context.Background()); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context) error {
	members := strings.Split(cmp.Or(os.Getenv("ETCD_ENDPOINTS"), "localhost:2379"), ",")
	client, err := etcd.NewClient(clientv3.Config{Endpoints: members})
	if err != nil {
		return err
	}
	defer client.Close()
	locker, err := etcd.New(client)
	if err != nil {
		return err
	}
	defer locker.Close(context.Background())
	fence, err := etcd.NewFence(client)
	if err != nil {
		return err
	}

	const name, key = "counter-lock", "counter" // the lock and the fence have the same name
	job := func(ctx context.Context, token fencelock.Token) error {
		ctx, cancel := context.WithTimeout(ctx, time.Minute) // a hung job would keep the lock
		defer cancel()
		resp, err := fence.Get(ctx, name, token, key) // shuts earlier holders out
		if err != nil {
			return err
		}
		n := 0
		if len(resp.Kvs) > 0 {
			if n, err = strconv.Atoi(string(resp.Kvs[0].Value)); err != nil {
				return err
			}
		}
		return fence.Put(ctx, name, token, key, strconv.Itoa(n+1))
	}
	return fencelock.WithLock(ctx, locker, name, job, fencelock.Wait(5*time.Second))
}
