package schedule_test

import (
	"context"
	"database/sql"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	_ "github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5/pgxpool"
	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/etcd"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/mysql"
	"github.com/fencelock/fencelock/pg"
	"github.com/fencelock/fencelock/redlock"
	"github.com/fencelock/fencelock/schedule"
	"github.com/fencelock/fencelock/semaphore"
	"github.com/fencelock/fencelock/zk"
)

// verdict returns the error with which Every refuses l, or nil.
func verdict(t *testing.T, l fencelock.Locker, period time.Duration) error {
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	return schedule.Every(ended, l, "report", period,
		func(context.Context, time.Time, fencelock.Token) error { return errors.New("the job has run") })
}

// requireOneRun lets thirty replicas try one slot at the same moment.
func requireOneRun(t *testing.T, open func() fencelock.Locker) {
	replicas := make([]fencelock.Locker, 30)
	for i := range replicas {
		replicas[i] = open()
	}
	var runs atomic.Int32
	job := func(context.Context, time.Time, fencelock.Token) error { runs.Add(1); return nil }
	due := time.Now().Truncate(second).Add(second)
	var all sync.WaitGroup
	for _, l := range replicas {
		all.Go(func() {
			assert.NoError(t, schedule.Run(t.Context(), l, "report", due, due.Add(minute), job))
		})
	}
	all.Wait()
	require.EqualValues(t, 1, runs.Load())
}

// rewriting is a wrapper that changes the options of each call.
type rewriting struct {
	fencelock.Locker
	rewrite func([]fencelock.Option) []fencelock.Option
}

func (r rewriting) Acquire(
	ctx context.Context, name string, opts ...fencelock.Option,
) (fencelock.Lock, error) {
	return r.Locker.Acquire(ctx, name, r.rewrite(opts)...)
}

func adding(l fencelock.Locker, o fencelock.Option) rewriting {
	return rewriting{l, func(opts []fencelock.Option) []fencelock.Option { return append(opts, o) }}
}

func TestWrappersThatBreakTheRulesAreRefused(t *testing.T) {
	inFleet(t, minute, func(f *fleet) {
		l := f.replica()
		dropping := rewriting{l, func([]fencelock.Option) []fencelock.Option { return nil }}
		for wrapper, want := range map[fencelock.Locker]string{
			semaphore.New(l, 2):                     "give the Locker itself",
			semaphore.New(semaphore.New(l, 2), 1):   "give the Locker itself",
			&dropping:                               "does not pass its options on",
			new(adding(l, fencelock.MinHold(0))):    "does not pass its options on",
			new(adding(l, fencelock.Shared())):      "exclude each other",
			new(adding(l, fencelock.TTL(2*minute))): "needs 18s to 30s",
		} {
			require.ErrorContains(t, verdict(f.t, wrapper, minute), want)
			require.ErrorContains(t, f.run(wrapper, 0, 0, nil), want)
		}
		require.Empty(t, f.ran)
		require.Empty(t, f.server.Held())
	})
}

func TestASemaphoreWithOneSlotWorks(t *testing.T) {
	inFleet(t, minute, func(f *fleet) {
		requireOneRun(f.t, func() fencelock.Locker { return semaphore.New(f.replica(), 1) })
	})
}

func TestObserversDoNotSeeTheCheckOfTheLocker(t *testing.T) {
	inFleet(t, minute, func(f *fleet) {
		l := f.replica(fencelock.Observe(func(_ context.Context, e fencelock.Event) {
			t.Errorf("unexpected event %+v", e)
		}))
		require.NoError(t, verdict(f.t, l, minute))
	})
}

func TestPostgreSQLNeedsLeases(t *testing.T) {
	pool, err := pgxpool.New(t.Context(), testserver.SharedPostgres(t).NewDatabase(t).URL())
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	require.NoError(t, pg.Migrate(t.Context(), pool))
	advisory, err := pg.NewAdvisory(pool)
	require.ErrorContains(t, verdict(t, testlock.Open(t, advisory, err), minute), "use NewLease")
	row, err := pg.NewRow(pool)
	require.ErrorContains(t, verdict(t, testlock.Open(t, row, err), minute), "use NewLease")
	require.ErrorContains(t, verdict(t, semaphore.New(row, 1), minute), "use NewLease")
	requireOneRun(t, func() fencelock.Locker {
		l, err := pg.NewLease(pool)
		return testlock.Open(t, l, err)
	})
}

func TestMySQLNeedsLeases(t *testing.T) {
	db, err := sql.Open("mysql", testserver.SharedMySQL(t).NewDatabase(t).DSN())
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, db.Close()) })
	require.NoError(t, mysql.Migrate(t.Context(), db))
	advisory, err := mysql.NewAdvisory(db)
	require.ErrorContains(t, verdict(t, testlock.Open(t, advisory, err), minute), "use NewLease")
	row, err := mysql.NewRow(db)
	require.ErrorContains(t, verdict(t, testlock.Open(t, row, err), minute), "use NewLease")
	requireOneRun(t, func() fencelock.Locker {
		l, err := mysql.NewLease(db)
		return testlock.Open(t, l, err)
	})
}

func TestEtcdNeedsFiveSeconds(t *testing.T) {
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{testserver.StartEtcd(t).Addr()}})
	require.NoError(t, err)
	t.Cleanup(func() { _ = client.Close() })
	open := func() fencelock.Locker { l, err := etcd.New(client); return testlock.Open(t, l, err) }
	require.ErrorContains(t, verdict(t, open(), 4*second), "choose 5s or more")
	require.NoError(t, verdict(t, open(), 5*second))
	requireOneRun(t, open)
}

func TestRedlockHasOneWinner(t *testing.T) {
	clients := make([]goredis.UniversalClient, 3)
	for i := range clients {
		clients[i] = goredis.NewClient(&goredis.Options{Addr: testserver.StartDurableRedis(t).Addr()})
		t.Cleanup(func() { _ = clients[i].Close() })
	}
	requireOneRun(t, func() fencelock.Locker {
		l, err := redlock.New(clients)
		return testlock.Open(t, l, err)
	})
}

func TestZooKeeperNeedsATTLThatFits(t *testing.T) {
	server := testserver.StartZooKeeper(t, "maxSessionTimeout=4000")
	open := func(opts ...fencelock.Option) fencelock.Locker {
		l, err := zk.New([]string{server.Addr()}, opts...)
		return testlock.Open(t, l, err)
	}
	require.NoError(t, verdict(t, open(), minute))
	require.NoError(t, verdict(t, open(), 24*time.Hour))
	require.ErrorContains(t, verdict(t, open(), 59*second), "fixed at 30s")
	require.ErrorContains(t, verdict(t, open(fencelock.TTL(4*second)), minute), "needs 18s to 30s")

	due := time.Now().Truncate(second)
	err := schedule.Run(t.Context(), open(), "report", due, due.Add(time.Hour),
		func(context.Context, time.Time, fencelock.Token) error { return errors.New("the job has run") })
	require.ErrorContains(t, err, "fixed at 4s", "the server has replaced the default")
}
