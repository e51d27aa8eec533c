package etcd_test

import (
	"context"
	"fmt"
	"net"
	"runtime"
	"strconv"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/etcd"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/jobtest"
)

type putFunc func(ctx context.Context, c *clientv3.Client, token fencelock.Token, n string) error

func fencedPut(ctx context.Context, c *clientv3.Client, token fencelock.Token, n string) error {
	fence, err := etcd.NewFence(c)
	if err != nil {
		return err
	}
	return fence.Put(ctx, "n", token, "n", n)
}

func plainPut(ctx context.Context, c *clientv3.Client, _ fencelock.Token, n string) error {
	_, err := c.Put(ctx, "n", n)
	return err
}

func counterJob(addr string, put putFunc) jobtest.Job {
	return func(ctx context.Context, p *jobtest.Process) error {
		dialer := grpc.WithContextDialer(func(ctx context.Context, addr string) (net.Conn, error) {
			return p.DialContext(ctx, "tcp", addr)
		})
		client, err := clientv3.New(clientv3.Config{
			Endpoints: []string{addr}, Logger: zap.NewNop(), DialOptions: []grpc.DialOption{dialer},
		})
		if err != nil {
			return err
		}
		defer client.Close()
		fence, err := etcd.NewFence(client)
		if err != nil {
			return err
		}
		add := func(ctx context.Context, token fencelock.Token) error {
			got, getErr := fence.Get(ctx, "n", token, "n")
			if getErr != nil {
				return getErr
			}
			n, _ := strconv.Atoi(string(got.Kvs[0].Value))
			return put(ctx, client, token, strconv.Itoa(n+1))
		}
		return fencelock.WithLock(ctx, p.Locker(), "n", add)
	}
}

// failingTest takes the failure of jobtest.Run, so that it does not fail our own test.
type failingTest struct {
	testing.TB
	failure string
}

func (f *failingTest) Fatalf(format string, args ...any) {
	f.failure = fmt.Sprintf(format, args...)
	runtime.Goexit()
}

func TestJobtestTellsAFencedCounterFromAWrongOne(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make long-consensus runs it")
	}
	addr := testserver.StartEtcd(t).Addr()
	admin, err := clientv3.New(clientv3.Config{Endpoints: []string{addr}, Logger: zap.NewNop()})
	require.NoError(t, err)
	defer admin.Close()
	reset := func() error { return plainPut(t.Context(), admin, 0, "100") }
	read := func() (string, error) {
		got, getErr := admin.Get(t.Context(), "n")
		if getErr != nil {
			return "", getErr
		}
		return string(got.Kvs[0].Value), nil
	}
	jobtest.Run(t, reset, read, counterJob(addr, fencedPut))

	wrong := &failingTest{TB: t}
	var run sync.WaitGroup
	run.Go(func() { jobtest.Run(wrong, reset, read, counterJob(addr, plainPut)) })
	run.Wait()
	require.Contains(t, wrong.failure, "the data is wrong")
	require.Contains(t, wrong.failure, "B sends a request on connection 1 at jobtest_test.go:",
		"although gRPC sends from a goroutine of its own")
}
