package etcd_test

import (
	"testing"

	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

func TestFleet(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	e := testserver.StartEtcd(t)
	testlock.Fleet{
		Open:     func(t *testing.T) testlock.Member { return open(t, one(e)) },
		Requests: func() int { return e.Metric("grpc_server_msg_received_total") },
		PerGrant: 50,
	}.Run(t)
}
