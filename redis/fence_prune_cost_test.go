package redis_test

import (
	"context"
	"fmt"
	"runtime"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

// orderNames returns the names of n orders, beginning with the number first.
func orderNames(first, n int) []string {
	names := make([]string, n)
	for i := range names {
		names[i] = fmt.Sprintf("order:%08d", first+i)
	}
	return names
}

func TestPrunableAddsNoRoundTrip(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	proxy := testserver.NewRedisProxy(t, s.Addr())
	f, ctx := newFence(t, dial(t, proxy.Addr()), prunable), long(t)
	fourCalls := func(name string) {
		require.NoError(t, f.Admit(ctx, name, 7))
		require.NoError(t, f.Set(ctx, name, 7, "data", "x"))
		require.NoError(t, f.Get(ctx, name, 7, "data").Err())
		require.NoError(t, doAll(t, f, []string{name, "other"}, 7, 7))
	}
	fourCalls("loads the scripts")
	requests := proxy.Record(func([]string) bool { return true })
	fourCalls("n")
	require.Equal(t, 4, requests.Len())
}

func TestMemoryOfAPrunedFenceStopsGrowing(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	t.Parallel()
	const perAge, perCall = 5000, 50
	s := testserver.StartRedis(t)
	f, ctx := newFence(t, dial(t, s.Addr()), prunable), bulk(t)
	const withoutFloors = `local bytes = 0
		for _, key in ipairs(redis.call('KEYS', '*')) do
			if not string.find(key, ':floor:') then bytes = bytes + redis.call('MEMORY', 'USAGE', key) end
		end
		return bytes`
	bytes := map[int]int64{}
	for age := 1; age <= 10; age++ {
		tokens := slices.Repeat([]fencelock.Token{tokenAt(t, s, 0)}, perCall)
		for names := range slices.Chunk(orderNames(age*perAge, perAge), perCall) {
			_, err := f.DoAll(ctx, names, tokens, "return 1", nil)
			require.NoError(t, err)
		}
		stepClock(t, s, 30*time.Minute)
		_, err := f.Prune(ctx, time.Hour)
		require.NoError(t, err)
		stepClock(t, s, 30*time.Minute)
		want := int64(perAge + len(floors(s)))
		eventually(t, func() bool { return s.Do("DBSIZE") == want }, "only the last age and the floors are left")
		bytes[age] = s.Do("EVAL", withoutFloors, "0").(int64)
		t.Logf("age %d: %d bytes in records, %d floors, %d bytes in all", age, bytes[age], want-perAge, s.UsedMemory())
	}
	require.InEpsilon(t, bytes[3], bytes[10], 0.01)
	require.LessOrEqual(t, len(floors(s)), 16384)
}

// The test is not parallel, because it measures the heap of the process.
func TestPruneTakesLinearWorkAndConstantMemory(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	for _, records := range []int{20_000, 200_000} {
		s := testserver.StartRedis(t)
		client, ctx := dial(t, s.Addr()), t.Context()
		f, tokens := newFence(t, client, prunable), slices.Repeat([]fencelock.Token{7}, 500)
		for first := 0; first < records; first += len(tokens) {
			_, err := f.GetAll(ctx, orderNames(first, len(tokens)), tokens)
			require.NoError(t, err)
		}
		stepClock(t, s, 2*time.Hour)

		var roundTrips, commands, growth atomic.Int64
		before := liveHeap()
		client.AddHook(around(func(ctx context.Context, cmds []goredis.Cmder, next func(context.Context) error) error {
			commands.Add(int64(len(cmds)))
			if roundTrips.Add(1)%100 == 0 {
				growth.Store(max(growth.Load(), liveHeap()-before))
			}
			return next(ctx)
		}))
		start := time.Now()
		deleted, err := f.Prune(ctx, time.Hour)
		require.NoError(t, err)
		t.Logf("%d records: %v, %d round trips, %d commands, %d more bytes on the heap",
			records, time.Since(start), roundTrips.Load(), commands.Load(), growth.Load())
		require.EqualValues(t, records, deleted)
		require.Less(t, roundTrips.Load(), int64(records/50))
		require.InEpsilon(t, records, commands.Load(), 0.05)
		require.Less(t, growth.Load(), int64(2<<20))
	}
}

func liveHeap() int64 {
	var stats runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&stats)
	return int64(stats.HeapAlloc)
}
