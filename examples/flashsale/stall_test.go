package main

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/groupcommit"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

// Jobs whose buyers have left would get the pool before those of later buyers, who would then leave,
// too.
func TestAStallLeavesNoBacklogInAPoolThatManySalesShare(t *testing.T) {
	const keys = 200
	d := newPostgres(t, testserver.SharedPostgres(t))
	proxy := testserver.NewProxy(t, d.Addr())
	work := onPostgres(newPool(t, d.Via(proxy.Addr())+"&pool_max_conns=4"))
	var running atomic.Int64
	counted := func(ctx context.Context, sale int64, take func() ([]*claim, error)) error {
		running.Add(1)
		defer running.Add(-1)
		return work(ctx, sale, take)
	}
	sales := groupcommit.New(counted, groupcommit.Config{Timeout: time.Hour})
	require.Equal(t, answer{number: 1}, buy(t.Context(), sales, 1))

	proxy.Freeze(testserver.ToClient)
	defer proxy.Heal()
	ctx, leave := context.WithCancel(t.Context())
	defer leave()
	var buyers sync.WaitGroup
	for sale := range int64(keys) {
		buyers.Go(func() {
			_, err := sales.Do(ctx, sale, 2)
			assert.ErrorIs(t, err, context.Canceled)
		})
	}
	testlock.Eventually(t, func() bool { return running.Load() == keys }, "each sale has a job")
	leave()
	buyers.Wait()
	testlock.Eventually(t, func() bool { return running.Load() <= 4 }, "no job waits for the pool")

	proxy.Heal()
	require.Equal(t, answer{number: 2}, buy(t.Context(), sales, 3))
	require.Equal(t, map[int64]int64{1: 1, 3: 2}, d.coupons(t))
}
