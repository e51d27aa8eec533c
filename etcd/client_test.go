package etcd_test

import (
	"context"
	"net"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"

	"github.com/fencelock/fencelock/etcd"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

// internal/test/torture/failover tests NewClient while a member hangs, and cmd/fencelock with TLS.

func TestNewClientKeepsTheLoginAndTheDialer(t *testing.T) {
	t.Parallel()
	server, _ := withPassword(t)
	var dialled atomic.Bool
	options := make([]grpc.DialOption, 2)
	options[0] = grpc.WithContextDialer(func(ctx context.Context, addr string) (net.Conn, error) {
		dialled.Store(true)
		return new(net.Dialer).DialContext(ctx, "tcp", addr)
	})
	client, err := etcd.NewClient(clientv3.Config{
		Endpoints: []string{server.Addr()}, Username: testserver.EtcdUser, Password: testserver.EtcdPassword,
		DialOptions: options[:1], DialKeepAliveTimeout: time.Minute,
	})
	require.NoError(t, err)
	t.Cleanup(func() { _ = client.Close() })
	locker, err := etcd.New(client)
	release(t, acquire(t, testlock.Open(t, locker, err), "n"))
	require.True(t, dialled.Load())
	require.Nil(t, options[1], "the caller's slice is not appended to")
}

func TestNewClientGivesUpALoginThatNoMemberAnswers(t *testing.T) {
	t.Parallel()
	for given, want := range map[time.Duration]time.Duration{0: 10 * time.Second, time.Minute: time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			refuse := grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) {
				return nil, syscall.ECONNREFUSED
			})
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute) // ends a login that hangs
			defer cancel()
			start := time.Now()
			_, err := etcd.NewClient(clientv3.Config{
				Endpoints: []string{"127.0.0.1:1", "127.0.0.1:2"}, Logger: zap.NewNop(), // refuse dials nothing
				Username: "app", Password: "secret", DialOptions: []grpc.DialOption{refuse},
				DialTimeout: given, Context: ctx,
			})
			require.Equal(t, want, time.Since(start))
			require.ErrorIs(t, err, context.DeadlineExceeded)
			require.ErrorContains(t, err, `no member of ["127.0.0.1:1" "127.0.0.1:2"] has answered in time`)
		})
	}
}

func TestNewClientLogsInBesideAMemberThatIsDownAndOneThatHangs(t *testing.T) {
	t.Parallel()
	server, _ := withPassword(t)
	down, hung := testserver.NewProxy(t, server.Addr()), testserver.NewProxy(t, server.Addr())
	down.Cut()
	hung.Freeze(testserver.Both)
	client, err := etcd.NewClient(clientv3.Config{
		Endpoints: []string{down.Addr(), hung.Addr(), server.Addr()}, Logger: zap.NewNop(),
		Username: testserver.EtcdUser, Password: testserver.EtcdPassword,
	})
	require.NoError(t, err)
	t.Cleanup(func() { _ = client.Close() })
	locker, err := etcd.New(client)
	release(t, acquire(t, testlock.Open(t, locker, err), "n"))
}

func TestNewClientKeepsDialingThroughALongOutage(t *testing.T) {
	t.Parallel()
	own := grpc.WithConnectParams(grpc.ConnectParams{
		Backoff:           backoff.Config{BaseDelay: 10 * time.Second, MaxDelay: 10 * time.Second, Multiplier: 1},
		MinConnectTimeout: time.Minute,
	})
	for _, c := range []struct {
		options                   []grpc.DialOption
		limit, minPause, maxPause time.Duration
	}{
		{nil, 20 * time.Second, time.Second / 2, 3 * time.Second},
		{[]grpc.DialOption{own}, time.Minute, 9 * time.Second, 11 * time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			deadlines := make(chan time.Time, 1)
			refuse := grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
				deadline, _ := ctx.Deadline()
				deadlines <- deadline
				return nil, syscall.ECONNREFUSED
			})
			client, err := etcd.NewClient(clientv3.Config{
				Endpoints: []string{"127.0.0.1:1"}, Logger: zap.NewNop(), // refuse dials nothing
				DialOptions: append(c.options, refuse),
			})
			require.NoError(t, err)
			defer client.Close()
			client.ActiveConnection().Connect()

			<-deadlines
			for start := time.Now(); time.Since(start) < 3*time.Minute; {
				previous := time.Now()
				require.Equal(t, c.limit, time.Until(<-deadlines), "a distant member has time to answer")
				require.Greater(t, time.Since(previous), c.minPause)
				require.Less(t, time.Since(previous), c.maxPause)
			}
		})
	}
}
