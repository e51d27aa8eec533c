//go:build unix

package main

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/test/testserver"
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

func TestARefusedLoginToEtcdNamesItsLikelyCause(t *testing.T) {
	t.Parallel()
	server := testserver.StartEtcd(t, testserver.EtcdCheapPasswords)
	server.RequirePassword("fencelock/")
	requireHintOnlyForWrappedPasswords(t, "etcd://"+testserver.EtcdUser+":PASSWORD@"+server.Addr())
}
