package redis_test

import (
	"context"
	"net"
	"strconv"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/redis"
)

// demote makes s a replica that keeps its data, and waits forever for a full copy.
func demote(t *testing.T, s *testserver.Redis) {
	t.Helper()
	primary := testserver.NewProxy(t, s.Addr())
	primary.Cut()
	host, port, err := net.SplitHostPort(primary.Addr())
	require.NoError(t, err)
	s.Do("REPLICAOF", host, port)
}

// fillPool leaves the client with n idle connections.
func fillPool(t *testing.T, client *goredis.Client, n int) {
	t.Helper()
	conns := make([]*goredis.Conn, n)
	for i := range conns {
		conns[i] = client.Conn()
		require.NoError(t, conns[i].Ping(long(t)).Err())
	}
	for _, conn := range conns {
		require.NoError(t, conn.Close())
	}
}

func TestIdleConnectionsToAFormerPrimaryFailNoCall(t *testing.T) {
	t.Parallel()
	// start returns a client behind one address, and a function that moves the address on.
	start := func(t *testing.T) (client *goredis.Client, failOver func() (primary *testserver.Redis)) {
		t.Parallel()
		pair := testserver.RedisPair(t)
		address := testserver.NewProxy(t, pair.Primary.Addr())
		client = dial(t, address.Addr(), poolOf(100))
		fillPool(t, client, rounds(40, 80))
		return client, func() *testserver.Redis {
			pair.Primary.FailOver(pair.Replica)
			address.RetargetNew(pair.Replica.Addr())
			return pair.Replica
		}
	}
	t.Run("a renewal", func(t *testing.T) {
		client, failOver := start(t)
		lock := acquire(t, open(t, client, fencelock.Holder("")), "n", fencelock.TTL(time.Hour))
		requireRenewal(t, failOver(), lock)
		release(t, lock)
	})
	t.Run("a new lock", func(t *testing.T) {
		client, failOver := start(t)
		failOver()
		cycle(t, open(t, client), "n")
	})
	t.Run("MinReplicas", func(t *testing.T) {
		client, failOver := start(t)
		failOver()
		cycle(t, open(t, client, redis.MinReplicas(1, 10*time.Second)), "n")
	})
	t.Run("a fenced write", func(t *testing.T) {
		client, failOver := start(t)
		primary := failOver()
		_, err := newFence(t, client).Do(long(t), "n", 1, "return redis.call('INCR', KEYS[1])", []string{"data"})
		require.NoError(t, err)
		require.Equal(t, "1", primary.Do("GET", "data"))
	})
}

// go-redis has a second pool for pipelines.
func TestIdlePipelineConnectionsToAFormerPrimaryFailNoCall(t *testing.T) {
	t.Parallel()
	start := func(t *testing.T) (client *goredis.Client, failOver func()) {
		t.Parallel()
		pair := testserver.RedisPair(t)
		address := testserver.NewProxy(t, pair.Primary.Addr())
		client = dial(t, address.Addr())
		return client, func() {
			fillPipelinePool(t, client, pair.Primary)
			pair.Primary.FailOver(pair.Replica)
			address.RetargetNew(pair.Replica.Addr())
		}
	}
	t.Run("MinReplicas", func(t *testing.T) {
		client, failOver := start(t)
		failOver()
		cycle(t, open(t, client, redis.MinReplicas(1, 10*time.Second)), "n")
	})
	t.Run("a batch of renewals", func(t *testing.T) {
		client, failOver := start(t)
		renewals := make(chan error, 100)
		l := open(t, client, fencelock.TTL(time.Hour), fencelock.Holder(""),
			fencelock.Observe(func(_ context.Context, e fencelock.Event) {
				if e.Kind == fencelock.EventRenew {
					renewals <- e.Err
				}
			}))
		locks := []fencelock.Lock{acquire(t, l, "a"), acquire(t, l, "b")}
		failOver()
		lease.RenewNow(locks...)
		for range locks {
			require.NoError(t, <-renewals)
		}
	})
}

// fillPipelinePool leaves all connections of the client's pool for pipelines idle.
func fillPipelinePool(t *testing.T, client *goredis.Client, s *testserver.Redis) {
	t.Helper()
	const size = goredis.DefaultPipelinePoolSize
	ctx := long(t)
	wait := burst(size, func(int) error {
		pipe := client.Pipeline()
		pipe.BLPop(ctx, patience, "go")
		_, err := pipe.Exec(ctx)
		return err
	})
	eventually(t, func() bool { return s.Info("clients")["blocked_clients"] == strconv.Itoa(size) },
		"each pipeline has a connection")
	for range size {
		s.Do("RPUSH", "go", "on")
	}
	require.NoError(t, wait())
	require.EqualValues(t, size, client.PoolStats().PipelineStats.IdleConns)
}

func TestAnAddressOfAReplicaFailsAfterOnePassThroughThePool(t *testing.T) {
	t.Parallel()
	const idle = 40
	for name, minIdle := range map[string]int{"the pool drains": 0, "the client refills the pool": idle} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := testserver.StartRedis(t)
			client := dial(t, s.Addr(), poolOf(idle), func(o *goredis.Options) { o.MinIdleConns = minIdle })
			eventually(t, func() bool { return int(client.PoolStats().IdleConns) == minIdle }, "the pool is ready")
			if minIdle == 0 {
				fillPool(t, client, idle)
			}
			demote(t, s)
			require.ErrorContains(t, newFence(t, client).Admit(long(t), "n", 1), "READONLY")
			require.Less(t, s.Calls("EVALSHA", "EVAL"), 2*idle)
		})
	}
}

func TestACallThatEndsDuringThePassStillNamesReadOnly(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	client := dial(t, s.Addr(), poolOf(200))
	fillPool(t, client, 200)
	demote(t, s)
	ctx, cancel := context.WithCancel(long(t))
	fence, result := newFence(t, client), make(chan error, 1)
	go func() { result <- fence.Admit(ctx, "n", 1) }()
	eventually(t, func() bool { return s.Calls("EVALSHA", "EVAL") > 10 }, "the call is repeated")
	cancel()
	require.ErrorContains(t, <-result, "READONLY")
}

func TestAFormerPrimaryThatLacksALockDoesNotEndIt(t *testing.T) {
	t.Parallel()
	primary, former := testserver.StartRedis(t), testserver.StartRedis(t)
	demote(t, former)
	address := testserver.NewProxy(t, primary.Addr())
	client := dial(t, address.Addr())
	// The text of a holder would be stored by an early renewal.
	lock := acquire(t, open(t, client, fencelock.Holder("")), "n", fencelock.TTL(time.Hour))

	address.Retarget(former.Addr())
	fillPool(t, client, 2)
	address.RetargetNew(primary.Addr())
	requireRenewal(t, primary, lock)
	require.Positive(t, former.Calls("EVAL"), "the renewal went there first")
	release(t, lock)
}

// remembering is a Locker that shows the lock of WithLock to the test.
type remembering struct {
	fencelock.Locker
	last fencelock.Lock
}

func (l *remembering) Acquire(ctx context.Context, name string, opts ...fencelock.Option) (fencelock.Lock, error) {
	lock, err := l.Locker.Acquire(ctx, name, opts...)
	l.last = lock
	return lock, err
}

// If these answers needed a write, WithLock would see only a failed release, and return nil.
func TestAServerThatRefusesWritesStillReportsALoss(t *testing.T) {
	t.Parallel()
	take, remove := []string{"SET", "fencelock/n", "another holder"}, []string{"DEL", "fencelock/n"}
	for name, c := range map[string]struct {
		loss      []string
		atRenewal bool
	}{
		"taken, at a renewal":     {loss: take, atRenewal: true},
		"taken, at the release":   {loss: take},
		"deleted, at the release": {loss: remove},
	} {
		for _, refusal := range refusals {
			t.Run(name+"/"+refusal.err, func(t *testing.T) {
				t.Parallel()
				s := testserver.StartRedis(t)
				l := &remembering{Locker: open(t, dial(t, s.Addr()), fencelock.Holder(""))}
				err := fencelock.WithLock(long(t), l, "n", func(ctx context.Context, _ fencelock.Token) error {
					s.Do(c.loss...)
					refusal.begin(t, s)
					if c.atRenewal {
						lease.RenewNow(l.last)
						eventually(t, func() bool { return ctx.Err() != nil }, "the renewal ends the job")
					}
					return nil
				}, fencelock.TTL(time.Hour))
				require.ErrorIs(t, err, fencelock.ErrLost)
				var lost *fencelock.LostError
				require.ErrorAs(t, err, &lost)
				require.NotEqual(t, fencelock.Expired, lost.Reason, "the server has said so")
			})
		}
	}
}
