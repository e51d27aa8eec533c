package jobtest_test

import (
	"context"
	"fmt"
	"runtime"
	"testing"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/jobtest"
	"github.com/fencelock/fencelock/redis"
)

func TestMain(m *testing.M) { testserver.Main(m) }

const wrongData = "jobtest: the data is wrong"

func long(t *testing.T) {
	t.Helper()
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	t.Parallel()
}

// spy takes the failure of Run, so that it does not fail our own test.
type spy struct {
	testing.TB
	failure string
	logs    []string
}

func (s *spy) Logf(format string, args ...any) {
	s.logs = append(s.logs, fmt.Sprintf(format, args...))
}

func (s *spy) Fatalf(format string, args ...any) {
	s.failure = fmt.Sprintf(format, args...)
	runtime.Goexit()
}

// store is the reset and the read of a test.
type store struct {
	reset func() error
	read  func() (string, error)
}

// watch returns what Run has said.
func (s store) watch(t *testing.T, jobs ...jobtest.Job) *spy {
	spy, done := &spy{TB: t}, make(chan struct{})
	go func() {
		defer close(done)
		jobtest.Run(spy, s.reset, s.read, jobs...)
	}()
	<-done
	return spy
}

// failure returns the message with which Run fails.
func (s store) failure(t *testing.T, jobs ...jobtest.Job) string {
	t.Helper()
	failure := s.watch(t, jobs...).failure
	require.NotEmpty(t, failure, "Run has passed")
	return failure
}

// redisStore is a server with the numbers a and b, which start at 100.
type redisStore struct {
	store
	server *testserver.Redis
	admin  *goredis.Client
}

func newRedisStore(t *testing.T) *redisStore {
	server := testserver.StartRedis(t)
	admin := goredis.NewClient(&goredis.Options{Addr: server.Addr()})
	t.Cleanup(func() { admin.Close() })
	reset := func() error { return admin.MSet(t.Context(), "a", 100, "b", 100).Err() }
	read := func() (string, error) {
		values, err := admin.MGet(t.Context(), "a", "b").Result()
		return fmt.Sprint(values), err
	}
	return &redisStore{store{reset, read}, server, admin}
}

// clients is what a job on Redis works with.
type clients struct {
	redis   *goredis.Client
	fence   *redis.Fence
	locker  fencelock.Locker
	process *jobtest.Process
}

type redisJob func(context.Context, clients) error

// open gives each job its clients.
func (s *redisStore) open(jobs ...redisJob) []jobtest.Job {
	var opened []jobtest.Job
	for _, job := range jobs {
		opened = append(opened, func(ctx context.Context, p *jobtest.Process) error {
			client := goredis.NewClient(&goredis.Options{Addr: s.server.Addr(), Dialer: p.DialContext})
			defer client.Close()
			fence, err := redis.NewFence(client)
			if err != nil {
				return err
			}
			return job(ctx, clients{client, fence, p.Locker(), p})
		})
	}
	return opened
}

// A counter reads and writes its key in one of these ways.
type (
	getter func(ctx context.Context, c clients, key string, token fencelock.Token) (int, error)
	setter func(ctx context.Context, c clients, key string, token fencelock.Token, n int) error
)

func fencedGet(ctx context.Context, c clients, key string, token fencelock.Token) (int, error) {
	return c.fence.Get(ctx, key, token, key).Int()
}

func fencedSet(ctx context.Context, c clients, key string, token fencelock.Token, n int) error {
	return c.fence.Set(ctx, key, token, key, n)
}

func plainGet(ctx context.Context, c clients, key string, _ fencelock.Token) (int, error) {
	return c.redis.Get(ctx, key).Int()
}

func plainSet(ctx context.Context, c clients, key string, _ fencelock.Token, n int) error {
	return c.redis.Set(ctx, key, n, 0).Err()
}

// counter adds 1 to key, under the lock of that name.
func counter(key string, get getter, set setter, opts ...fencelock.Option) redisJob {
	return func(ctx context.Context, c clients) error {
		add := func(ctx context.Context, token fencelock.Token) error {
			n, err := get(ctx, c, key, token)
			if err != nil {
				return err
			}
			return set(ctx, c, key, token, n+1)
		}
		return fencelock.WithLock(ctx, c.locker, key, add, opts...)
	}
}

var rightCounter = counter("a", fencedGet, fencedSet)
