package zk_test

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	gozk "github.com/go-zookeeper/zk"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/zk"
)

// servers are the addresses of all servers. The test replaces them.
var servers = []string{"zk1:2181", "zk2:2181", "zk3:2181"}

func TestExamples(t *testing.T) {
	server := testserver.SharedZooKeeper(t)
	servers = []string{server.Addr()}
	c := client(t, servers...)
	for _, path := range []string{"/app", "/app/config"} {
		_, err := c.Create(path, nil, 0, gozk.WorldACL(gozk.PermAll))
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, c.Delete(path, -1)) })
	}

	require.Regexp(t, `^working with token \d+\n$`, testlock.Printed(t, ExampleNew))
	require.Empty(t, testlock.Printed(t, ExampleFence))
	config, _, err := c.Get("/app/config")
	require.NoError(t, err)
	require.Equal(t, "\nnew line", string(config))
	require.Regexp(t, `^\d+\n$`, testlock.Printed(t, ExampleNewTokens))
	require.Equal(t, "<nil>\n", testlock.Printed(t, ExampleClient))
}

func TestExamplesReportARefusal(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a server of its own")
	}
	servers = []string{testserver.StartZooKeeper(t).Addr()}
	_, err := client(t, servers...).SetACL("/", gozk.WorldACL(gozk.PermRead), -1)
	require.NoError(t, err)
	for i, example := range []func(){ExampleNew, ExampleFence} {
		assert.Contains(t, testlock.Logged(example), gozk.ErrNoAuth.Error(), "example %d hides the error", i)
	}
}

func TestTheExamplesFollowAServerToANewAddress(t *testing.T) {
	t.Parallel()
	server := testserver.SharedZooKeeper(t)
	former := testserver.NewProxy(t, server.Addr())
	name := strings.Replace(former.Addr(), "127.0.0.1", "localhost", 1)
	var record atomic.Pointer[string] // stands in for DNS, which only a dial of the name asks
	record.Store(new(former.Addr()))
	dial := func(network, addr string, limit time.Duration) (net.Conn, error) {
		if addr == name {
			addr = *record.Load()
		}
		return net.DialTimeout(network, addr, limit)
	}
	conn, err := connect([]string{name}, dial)
	require.NoError(t, err)
	defer conn.Close()
	fence, err := zk.NewFence(conn)
	require.NoError(t, err)
	admits := func() bool { return fence.Admit(t.Context(), t.Name(), 1) == nil }
	require.Eventually(t, admits, 30*time.Second, 20*time.Millisecond)

	record.Store(new(server.Addr()))
	former.Cut()
	require.Eventually(t, admits, 30*time.Second, 20*time.Millisecond, "at the new address")
}

func ExampleNew() {
	// This TTL applies to every job. It needs maxSessionTimeout=60000 on each server.
	locker, err := zk.New(servers, fencelock.TTL(time.Minute))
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

// The nodes belong to the one user, and the connections are encrypted.
func ExampleNew_secure() {
	dialer := &tls.Dialer{NetDialer: &net.Dialer{Timeout: 5 * time.Second}}
	locker, err := zk.New([]string{"zk1:2281"},
		zk.Dialer(dialer.DialContext),
		zk.Auth("digest", []byte("billing:secret")),
		zk.ACL(gozk.AuthACL(gozk.PermAll)...),
	)
	if err != nil {
		log.Fatal(err)
	}
	defer func() {
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		_ = locker.Close(ctx) // what it cannot clean up expires
	}()
}

// The data is in ZooKeeper, too: the new holder claims, reads, and its write counts
// only if no later holder has claimed meanwhile.
func ExampleFence() {
	locker, err := zk.New(servers)
	if err != nil {
		log.Fatal(err)
	}
	defer func() {
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		_ = locker.Close(ctx) // what it cannot clean up expires
	}()
	conn, err := connect(servers, net.DialTimeout) // from the example of Client
	if err != nil {
		log.Fatal(err)
	}
	defer conn.Close()
	fence, err := zk.NewFence(conn)
	if err != nil {
		log.Fatal(err)
	}
	addLine := func(ctx context.Context, token fencelock.Token) error {
		if err := fence.Admit(ctx, "config", token); err != nil { // shuts earlier holders out
			return err
		}
		data, _, err := conn.Get("/app/config")
		if err != nil {
			return err
		}
		return fence.Set(ctx, "config", token, "/app/config", append(data, "\nnew line"...))
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	err = fencelock.WithLock(ctx, locker, "config", addLine, fencelock.Wait(5*time.Second))
	if errors.Is(err, fencelock.ErrStale) {
		fmt.Println("overtaken by a later holder; nothing was written")
	} else if err != nil {
		log.Print(err)
	}
}

func ExampleNewTokens() {
	conn, err := connect(servers, net.DialTimeout) // from the example of Client
	if err != nil {
		log.Fatal(err)
	}
	defer conn.Close()
	tokens, err := zk.NewTokens(conn)
	if err != nil {
		log.Fatal(err)
	}
	token, err := tokens.Next(context.Background(), "invoices")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(token)
}
