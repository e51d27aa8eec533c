package etcd_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/etcd"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

// members are the addresses of all members of the cluster. The test replaces them.
var members = []string{"etcd1:2379", "etcd2:2379", "etcd3:2379"}

func TestExamples(t *testing.T) {
	server := testserver.StartEtcd(t, testserver.EtcdCheapPasswords)
	members = one(server)
	c := client(t, members...)
	get := func(key string) string {
		kvs := keys(t, c, key)
		require.Len(t, kvs, 1)
		return string(kvs[0].Value)
	}

	require.Regexp(t, `^working with token \d+\n$`, testlock.Printed(t, ExampleNew))
	require.Empty(t, testlock.Printed(t, ExampleFence))
	require.Equal(t, "new line\n", get("app/config"))
	_, err := c.Put(long(t), "stock/left", "1")
	require.NoError(t, err)
	require.Equal(t, "sold the last one\n", testlock.Printed(t, ExampleFence_Txn))
	require.Equal(t, "all", get("stock/sold"))
	require.Regexp(t, `^\d+\n$`, testlock.Printed(t, ExampleNewTokens))

	server.RequirePassword("fencelock/")
	for i, example := range []func(){ExampleNew, ExampleFence, ExampleFence_Txn} {
		assert.Contains(t, testlock.Logged(example), "user name is empty", "example %d hides the error", i)
	}
}

func ExampleNew() {
	client, err := etcd.NewClient(clientv3.Config{Endpoints: members}) // such as etcd1:2379
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	locker, err := etcd.New(client) // on several members, keep the TTL at 30 seconds or more
	if err != nil {
		log.Fatal(err)
	}
	defer func() {
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		_ = locker.Close(ctx) // what it cannot clean up expires
	}()

	err = fencelock.WithLock(context.Background(), locker, "invoices/2026-11",
		func(ctx context.Context, token fencelock.Token) error {
			fmt.Println("working with token", token)
			return nil
		}, fencelock.Wait(5*time.Second))
	if errors.Is(err, fencelock.ErrHeld) {
		fmt.Println("somebody else is working on it")
	} else if err != nil {
		log.Print(err)
	}
}

// The data is in etcd, too: the read admits the token, and the write counts only if no later
// holder has been admitted meanwhile.
func ExampleFence() {
	// In production, add the settings from the example of New.
	client, err := etcd.NewClient(clientv3.Config{Endpoints: members})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	locker, err := etcd.New(client)
	if err != nil {
		log.Fatal(err)
	}
	defer func() {
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		_ = locker.Close(ctx) // what it cannot clean up expires
	}()
	fence, err := etcd.NewFence(client)
	if err != nil {
		log.Fatal(err)
	}
	err = fencelock.WithLock(context.Background(), locker, "config",
		func(ctx context.Context, token fencelock.Token) (err error) {
			resp, err := fence.Get(ctx, "config", token, "app/config") // admits the token and reads
			if err != nil {
				return err
			}
			config := ""
			for _, kv := range resp.Kvs {
				config = string(kv.Value)
			}
			return fence.Put(ctx, "config", token, "app/config", config+"new line\n")
		})
	if errors.Is(err, fencelock.ErrStale) {
		fmt.Println("overtaken by a later holder; nothing was written")
	} else if err != nil {
		log.Print(err)
	}
}

// A transaction of one's own, with the fence's comparisons added to it.
func ExampleFence_Txn() {
	// In production, add the settings from the example of New.
	client, err := etcd.NewClient(clientv3.Config{Endpoints: members})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	fence, err := etcd.NewFence(client)
	if err != nil {
		log.Fatal(err)
	}
	var token fencelock.Token = 1764547200000000 // of the lock
	resp, err := fence.Txn(context.Background(), "stock", token,
		[]clientv3.Cmp{clientv3.Compare(clientv3.Value("stock/left"), "=", "1")},
		[]clientv3.Op{clientv3.OpDelete("stock/left"), clientv3.OpPut("stock/sold", "all")},
		nil)
	switch {
	case errors.Is(err, fencelock.ErrStale):
		fmt.Println("overtaken by a later holder; nothing was written")
	case err != nil:
		log.Print(err)
	case resp.Succeeded:
		fmt.Println("sold the last one")
	}
}

func ExampleNewTokens() {
	// In production, add the settings from the example of New.
	client, err := etcd.NewClient(clientv3.Config{Endpoints: members})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	tokens, err := etcd.NewTokens(client)
	if err != nil {
		log.Fatal(err)
	}
	token, err := tokens.Next(context.Background(), "invoices")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(token)
}
