package redis_test

import (
	"flag"
	"os"
	"testing"

	goredis "github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/locktest"
	"github.com/fencelock/fencelock/redis"
)

// addrEnv tells a worker process where the server is.
const addrEnv = "FENCELOCK_REDIS_TEST_ADDR"

func TestMain(m *testing.M) {
	logging.Disable() // go-redis logs each failed dial, and we stop servers on purpose
	locktest.Work(func(opts ...fencelock.Option) (locktest.Locker, error) {
		return redis.New(goredis.NewClient(&goredis.Options{Addr: os.Getenv(addrEnv), ReadTimeout: patience}), opts...)
	})
	registerWorkers()
	// Most tests only wait for their servers, so more than one for each processor can run. The
	// command line is read later, and wins.
	if err := flag.Set("test.parallel", "8"); err != nil {
		panic(err)
	}
	testserver.Main(m)
}

// dial returns a patient client that ends with the test.
func dial(t testing.TB, addr string, set ...func(*goredis.Options)) *goredis.Client {
	t.Helper()
	o := &goredis.Options{Addr: addr}
	patient(o)
	for _, f := range set {
		f(o)
	}
	c := goredis.NewClient(o)
	t.Cleanup(func() { _ = c.Close() })
	return c
}
