package main

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"strconv"
	"testing"
	"time"

	"github.com/bsm/redislock"
	"github.com/go-redsync/redsync/v4"
	redsyncredis "github.com/go-redsync/redsync/v4/redis"
	redsyncgoredis "github.com/go-redsync/redsync/v4/redis/goredis/v9"
	goredis "github.com/redis/go-redis/v9"
	"github.com/redis/rueidis"
	"github.com/redis/rueidis/rueidislock"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/testserver"
	"github.com/fencelock/fencelock/redis"
	"github.com/fencelock/fencelock/redlock"
)

func init() {
	starters["redis"] = redisStarter(1, testserver.StartRedis)
	starters[durableRedis] = redisStarter(1, testserver.StartDurableRedis)
	starters["redlock-3"] = redisStarter(3, testserver.StartRedis)
	starters["redlock-5"] = redisStarter(5, testserver.StartRedis)
	register(
		contender{who: "fencelock/redis", kind: "redis", open: ourRedis(), store: openRedisStore, shop: openFencedRedisShop},
		contender{who: "fencelock/redis, Passes(0)", kind: "redis", open: ourRedis(fencelock.Passes(0))},
		contender{who: "SET NX PX + compare-delete", kind: "redis", peer: true, floor: true, sets: true, open: openFloor(nil)},
		contender{who: "the same, SET in a script", kind: "redis", floor: true, open: openFloor(setNX)},
		contender{who: "the same, with a token", kind: "redis", floor: true, open: openFloor(setNXToken)},
		contender{who: "redislock", kind: "redis", peer: true, open: openRedislock(100 * time.Millisecond), shop: openRedislockShop},
		contender{who: safeRedislock, kind: "redis", peer: true, together: openFencedRedislock, onlyJobs: true},
		contender{who: safeRedisLua, kind: "redis", open: openTwoScripts, store: openNoStore},
		contender{who: "redislock, retry 1 ms", kind: "redis", peer: true, open: openRedislock(time.Millisecond)},
		contender{who: "redsync", kind: "redis", peer: true, sets: true, open: openRedsync(), store: openRedisStore},
		contender{who: "redsync, retry 1 ms", kind: "redis", peer: true, sets: true, open: openRedsync(redsync.WithRetryDelay(time.Millisecond))},
		contender{who: "rueidislock", kind: "redis", peer: true, open: openRueidislock, store: openRedisStore},
		contender{who: prunableJob, kind: "redis", open: ourRedis(), store: openPrunableStore, onlyJobs: true},
		contender{who: "fencelock/redlock-3", kind: "redlock-3", open: ourRedlock, store: openRedisStore},
		contender{who: "redsync-3", kind: "redlock-3", peer: true, sets: true, open: openRedsync(), store: openRedisStore},
		contender{who: "fencelock/redlock-5", kind: "redlock-5", open: ourRedlock},
		contender{who: "redsync-5", kind: "redlock-5", peer: true, sets: true, open: openRedsync()},
		contender{who: "redsync-5, retry 1 ms", kind: "redlock-5", peer: true, sets: true, open: openRedsync(redsync.WithRetryDelay(time.Millisecond))},
	)
}

// durableRedis is the server with the settings of docs/redis.md, which waits for the disk before
// it answers a write. So does Fence.Get there, because it records the token. A plain GET does not.
const durableRedis = "redis with appendfsync always"

func redisStarter(nodes int, start func(testing.TB, ...string) *testserver.Redis) func(*machine) server {
	return func(m *machine) (s server) {
		var started []*testserver.Redis
		for range nodes {
			n := start(m)
			started = append(started, n)
			s.hosts = append(s.hosts, n.Addr())
		}
		s.commands = func(names ...string) (n int) {
			for _, node := range started {
				n += node.Calls(names...)
			}
			return n
		}
		s.cpu = func() (total time.Duration) {
			for _, node := range started {
				total += redisCPU(node)
			}
			return total
		}
		s.size = func() (total int) {
			for _, node := range started {
				n, _ := strconv.Atoi(node.Info("memory")["used_memory"]) // 0 means unknown
				total += n
			}
			return total
		}
		return s
	}
}

// redisCPU returns the CPU time that a server has taken so far.
func redisCPU(node *testserver.Redis) (total time.Duration) {
	info := node.Info("cpu")
	for _, field := range []string{"used_cpu_sys", "used_cpu_user"} {
		d, _ := time.ParseDuration(info[field] + "s") // a missing field counts as 0, which means unknown
		total += d
	}
	return total
}

func dial(addr string) *goredis.Client { return goredis.NewClient(&goredis.Options{Addr: addr}) }

func ourRedis(opts ...fencelock.Option) func([]string) (locker, error) {
	return func(addrs []string) (locker, error) {
		c := dial(addrs[0])
		l, err := redis.New(c, opts...)
		return ours{l, c.Close}, err
	}
}

func ourRedlock(addrs []string) (locker, error) {
	var nodes []goredis.UniversalClient
	for _, addr := range addrs {
		nodes = append(nodes, dial(addr))
	}
	l, err := redlock.New(nodes)
	return ours{l, func() (err error) {
		for _, n := range nodes {
			err = errors.Join(err, n.Close())
		}
		return err
	}}, err
}

// floorLock is what a lock without renewal or queue costs: as a command; as a script; and
// with the least that keeps tokens rising.
type floorLock struct {
	*goredis.Client
	set *goredis.Script // nil: the command
}

var setNX = goredis.NewScript(`return redis.call('SET', KEYS[1], ARGV[1], 'NX', 'PX', 30000)`)

var setNXToken = goredis.NewScript(`
local last, t = redis.call('GET', KEYS[2]), redis.call('TIME')
local now = string.format('%d', t[1] * 1000000 + t[2])
if last and last >= now or not redis.call('SET', KEYS[1], ARGV[1], 'NX', 'PX', 30000) then return false end
redis.call('SET', KEYS[2], now)
return now`)

var compareDelete = goredis.NewScript(`if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end return 0`)

func openFloor(set *goredis.Script) func([]string) (locker, error) {
	return func(addrs []string) (locker, error) { return floorLock{dial(addrs[0]), set}, nil }
}

func (f floorLock) Lock(ctx context.Context, name string) (func(context.Context) error, error) {
	var id [16]byte
	rand.Read(id[:])
	owner := hex.EncodeToString(id[:])
	var err error
	if f.set != nil {
		err = f.set.Run(ctx, f, []string{name, name + "/token"}, owner).Err()
	} else if ok, failed := f.SetNX(ctx, name, owner, 30*time.Second).Result(); failed != nil || !ok {
		err = cmp.Or(failed, errors.New("somebody else holds the lock"))
	}
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context) error { return compareDelete.Run(ctx, f, []string{name}, owner).Err() }, nil
}

type redislockLock struct {
	*goredis.Client
	l     *redislock.Client
	retry time.Duration
}

func openRedislock(retry time.Duration) func([]string) (locker, error) {
	return func(addrs []string) (locker, error) {
		c := dial(addrs[0])
		return redislockLock{c, redislock.New(c), retry}, nil
	}
}

func (r redislockLock) Lock(ctx context.Context, name string) (func(context.Context) error, error) {
	lock, err := r.l.Obtain(ctx, name, 30*time.Second, &redislock.Options{RetryStrategy: redislock.LinearBackoff(r.retry)})
	if err != nil {
		return nil, err
	}
	return lock.Release, nil
}

type redsyncLock struct {
	*redsync.Redsync
	opts  []redsync.Option
	close func() error
}

func openRedsync(opts ...redsync.Option) func([]string) (locker, error) {
	return func(addrs []string) (locker, error) {
		var pools []redsyncredis.Pool
		var clients []*goredis.Client
		for _, addr := range addrs {
			c := dial(addr)
			clients, pools = append(clients, c), append(pools, redsyncgoredis.NewPool(c))
		}
		return redsyncLock{redsync.New(pools...), append(opts, redsync.WithTries(1<<30), redsync.WithExpiry(30*time.Second)), func() (err error) {
			for _, c := range clients {
				err = errors.Join(err, c.Close())
			}
			return err
		}}, nil
	}
}

func (r redsyncLock) Lock(ctx context.Context, name string) (func(context.Context) error, error) {
	m := r.NewMutex(name, r.opts...)
	if err := m.LockContext(ctx); err != nil {
		return nil, err
	}
	return func(ctx context.Context) error {
		_, err := m.UnlockContext(ctx)
		return err
	}, nil
}

func (r redsyncLock) Close() error { return r.close() }

type rueidisLock struct{ l rueidislock.Locker }

func openRueidislock(addrs []string) (locker, error) {
	l, err := rueidislock.NewLocker(rueidislock.LockerOption{
		ClientOption: rueidis.ClientOption{InitAddress: addrs}, KeyMajority: 1, NoLoopTracking: true,
	})
	return rueidisLock{l}, err
}

func (r rueidisLock) Lock(ctx context.Context, name string) (func(context.Context) error, error) {
	// The ctx that it gets also ends the hold, so it must not be the one of the wait.
	whole, cancel := context.WithCancel(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, cancel)
	_, unlock, err := r.l.WithContext(whole, name)
	stop()
	if err != nil {
		cancel()
		return nil, err
	}
	return func(context.Context) error { unlock(); cancel(); return nil }, nil
}

func (r rueidisLock) Close() error { r.l.Close(); return nil }
