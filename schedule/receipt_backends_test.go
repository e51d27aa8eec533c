package schedule_test

import (
	"context"
	"crypto/rand"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/cas"
	"github.com/fencelock/fencelock/internal/test/compat/peer"
	"github.com/fencelock/fencelock/internal/test/compat/peer/backends"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/schedule"
	"github.com/fencelock/fencelock/zk"
)

// restartAndMiss runs one replica at a time. The second starts just after slot 2 is due, and none
// is up for slot 3. It returns the slots that have run.
func restartAndMiss(
	t *testing.T, name string, start time.Time, period time.Duration, replicas [3]closingLocker,
) []int {
	f := &fleet{t: t, start: start, period: period}
	for i, up := range []struct{ from, until time.Duration }{
		{period / 2, period * 3 / 2},
		{2*period + period/100, period * 5 / 2},
		{period * 7 / 2, period * 11 / 2},
	} {
		f.sleepUntil(0, up.from)
		ctx, stop := context.WithDeadline(t.Context(), start.Add(up.until))
		assert.NoError(t, schedule.Every(ctx, replicas[i], name, period, f.job(nil)), name)
		stop()
		assert.NoError(t, replicas[i].Close(t.Context()), name)
	}
	return f.ran
}

// warnedSlots returns the slots of the job name that the log names in a warning.
func warnedSlots(logged, name string, start time.Time, period time.Duration) (slots []int) {
	for slot := range 6 {
		due := start.Add(time.Duration(slot) * period).UTC().Format("2006-01-02T15:04:05.000Z")
		if strings.Contains(logged, " name="+name+" slot="+due) {
			slots = append(slots, slot)
		}
	}
	return slots
}

func TestReceiptsOnRealServers(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	const period = 10 * second
	node := func() string { return testserver.StartDurableRedis(t).Addr() }
	fleets := map[string][3]closingLocker{}
	for kind, addrs := range map[string][]string{
		"redis":          {testserver.StartRedis(t).Addr()},
		"redlock":        {node(), node(), node()},
		"pg.NewLease":    {testserver.SharedPostgres(t).NewDatabase(t).URL()},
		"mysql.NewLease": {testserver.SharedMySQL(t).NewDatabase(t).DSN()},
		"etcd":           {testserver.StartEtcd(t).Addr()},
	} {
		open := func() closingLocker { return openBackend(t, peer.Config{Kind: kind, Addrs: addrs}) }
		fleets[kind] = [3]closingLocker{open(), open(), open()}
	}
	addrs := []string{testserver.StartZooKeeper(t).Addr()}
	openZK := func() closingLocker {
		l, err := zk.New(addrs, fencelock.TTL(period/2))
		return testlock.Open(t, l, err)
	}
	fleets["zk"] = [3]closingLocker{openZK(), openZK(), openZK()}

	logged := captureLevel(t, slog.LevelWarn)
	start := time.Now().Add(period / 2).Truncate(period)
	var all sync.WaitGroup
	for kind, replicas := range fleets {
		want := []int{1, 2, 4, 5}
		if kind == "zk" {
			want = []int{1, 4, 5}
		}
		all.Go(func() { assert.Equal(t, want, restartAndMiss(t, kind, start, period, replicas), kind) })
	}
	all.Wait()
	for kind := range fleets {
		want := []int{0, 3}
		if kind == "zk" {
			want = nil
		}
		assert.Equal(t, want, warnedSlots(logged.String(), kind, start, period), "%s\n%s", kind, logged)
	}
	require.NotContains(t, logged.String(), "error=")
}

func openBackend(t *testing.T, c peer.Config) closingLocker {
	var b peer.Backend
	err := backends.Open(c, &b)
	for _, closeClient := range b.Closers {
		t.Cleanup(closeClient)
	}
	l := testlock.Open(t, b.Locker, err)
	if b.Migrate != nil {
		require.NoError(t, b.Migrate(t.Context()))
	}
	return l
}

// coarseStore is a cas.Store whose clock counts seconds, and whose requests take 100 ms.
type coarseStore struct {
	mu      sync.Mutex
	records map[string]cas.Snapshot
}

func (s *coarseStore) Get(ctx context.Context, key string) (cas.Snapshot, error) {
	time.Sleep(100 * time.Millisecond)
	s.mu.Lock()
	defer s.mu.Unlock()
	record := s.records[key]
	record.Now = time.Now().Truncate(second)
	return record, ctx.Err()
}

func (s *coarseStore) Put(_ context.Context, key string, data []byte, old string) (string, error) {
	time.Sleep(100 * time.Millisecond)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.records[key].Version != old {
		return "", cas.ErrConflict
	}
	record := cas.Snapshot{Data: data, Version: rand.Text(), Written: time.Now().Truncate(second)}
	s.records[key] = record
	return record.Version, nil
}

func TestReceiptsOnAStoreWithCompareAndSwap(t *testing.T) {
	const period = 30 * second // the shortest
	logged := captureLevel(t, slog.LevelWarn)
	synctest.Test(t, func(t *testing.T) {
		store, start := &coarseStore{records: map[string]cas.Snapshot{}}, time.Now()
		var replicas [3]closingLocker
		for i := range replicas {
			l, err := cas.New(store)
			replicas[i] = testlock.Open(t, l, err)
		}
		require.Equal(t, []int{1, 2, 4, 5}, restartAndMiss(t, "report", start, period, replicas))
	})
	require.Equal(t, []string{newJob, "00:01:30"}, takeLog(logged))
}
