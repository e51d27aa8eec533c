package elect_test

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/elect"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/mysql"
	"github.com/fencelock/fencelock/mysql/mysqldsn"
)

// A follower that waited for a lease on MySQL would send 1,500 requests a minute.
func TestThreeIdleReplicasSendAtMost100RequestsAMinute(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	server := testserver.StartMySQL(t)
	ctx, stop := context.WithCancel(t.Context())
	var replicas sync.WaitGroup
	defer replicas.Wait()
	defer stop()
	var steps atomic.Int32
	step := func(context.Context, fencelock.Token) error { steps.Add(1); return nil }
	for range 3 {
		l, db, err := mysqldsn.Open(server.DSN())
		l = testlock.Open(t, l, err)
		require.NoError(t, mysql.Migrate(ctx, db))
		require.NoError(t, db.Close())
		timing := elect.Timing{Interval: time.Minute, Timeout: time.Hour}
		replicas.Go(func() { assert.NoError(t, elect.New(l, "idle").Repeat(ctx, timing, step)) })
	}
	testlock.Eventually(t, func() bool { return steps.Load() > 0 }, "one of them leads")

	before, began := server.Count("Questions"), time.Now()
	time.Sleep(time.Minute)
	perMinute := float64(server.Count("Questions")-before) / time.Since(began).Minutes()
	t.Logf("%.0f requests a minute", perMinute)
	require.LessOrEqual(t, perMinute, 100.0)
}
