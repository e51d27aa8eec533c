//go:build unix

package main

import (
	"context"
	"fmt"
	"net"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/fencelock/fencelock/internal/testserver"
)

func TestALearnerAmongTheMembersFailsNoLogin(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	t.Parallel()
	voter := testserver.StartEtcd(t, testserver.EtcdCheapPasswords)
	learner := voter.AddLearner()
	voter.RequirePassword("fencelock/")
	call := func(members string, args ...string) (code int, stderr string) {
		url := fmt.Sprintf("etcd://%s:%s@%s", testserver.EtcdUser, testserver.EtcdPassword, members)
		code, _, stderr = fence(t, on(url), args...).wait()
		return code, stderr
	}

	// The client asks the member that it has reached first, so here it always asks the learner.
	distant := testserver.NewProxy(t, voter.Addr())
	distant.Delay(testserver.ToClient, 50*time.Millisecond, 0)
	for _, args := range [][]string{
		{"status", "--name", "x"},
		{"run", "--name", "x", "--ttl", "6s", "--", "sleep", "8"}, // needs a heartbeat
	} {
		code, stderr := call(distant.Addr()+","+learner.Addr(), args...)
		require.Zero(t, code, stderr)
	}

	// Without another member, the command reports the refusal, and does not wait for its timeout.
	code, stderr := call(learner.Addr(), "status", "--name", "x")
	require.Equal(t, exitUnreachable, code)
	require.Contains(t, stderr, "not supported for learner")
}

func TestEtcdClientKeepsDialingThroughALongOutage(t *testing.T) {
	t.Parallel()
	config := etcdConfig([]string{nobody(t)}, nil)
	synctest.Test(t, func(t *testing.T) {
		deadlines := make(chan time.Time, 1)
		refuse := func(ctx context.Context, _ string) (net.Conn, error) {
			deadline, _ := ctx.Deadline()
			deadlines <- deadline
			return nil, syscall.ECONNREFUSED
		}
		config.DialOptions = append(config.DialOptions, grpc.WithContextDialer(refuse))
		client, err := clientv3.New(config)
		require.NoError(t, err)
		defer client.Close()
		client.ActiveConnection().Connect()

		<-deadlines
		for start := time.Now(); time.Since(start) < 3*time.Minute; {
			previous := time.Now()
			require.Equal(t, 20*time.Second, time.Until(<-deadlines), "a distant member has time to answer")
			require.Greater(t, time.Since(previous), time.Second/2)
			require.Less(t, time.Since(previous), 3*time.Second)
		}
	})
}
