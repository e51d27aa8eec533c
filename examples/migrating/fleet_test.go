package migrating

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/redis"
)

// The TTL is longer than the page advises, so that an old lock expires while its holder waits for
// the new lock of a killed instance.
const (
	fleetExpiry = 3 * time.Second
	fleetTTL    = 7 * time.Second
)

// version is the code that an instance runs; withBoth is one.
type version func(ctx context.Context, takeOld oldLocker, locker fencelock.Locker, name string, work newCall, opts ...fencelock.Option) error

func withOld(ctx context.Context, takeOld oldLocker, _ fencelock.Locker, name string, work newCall, _ ...fencelock.Option) error {
	old, err := takeOld(ctx, name)
	if err != nil {
		return err
	}
	defer old.release(ctx)
	return work(ctx, 0)
}

func withNew(ctx context.Context, _ oldLocker, locker fencelock.Locker, name string, work newCall, _ ...fencelock.Option) error {
	return fencelock.WithLock(ctx, locker, name, work)
}

func TestARollOutHasOneHolderAndServesEveryInstance(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	t.Parallel()
	for library := range oldLibraries {
		for name, rollOut := range map[string]struct{ from, to version }{
			"first":  {withOld, withBoth},
			"second": {withBoth, withNew},
		} {
			t.Run(library+"/"+name, func(t *testing.T) {
				t.Parallel()
				f := &fleet{t: t, server: testserver.StartRedis(t), library: library}
				for i := range instances {
					f.deploy(i, rollOut.from)
				}
				for i := range instances {
					f.deploy(i, rollOut.to)
					if i == 1 {
						f.killAHolderOfBoth()
					}
					f.requireAllServed()
				}
			})
		}
	}
}

const instances = 4

// fleet is a service whose instances keep one name busy.
type fleet struct {
	t       *testing.T
	server  *testserver.Redis
	library string
	stop    [instances]func()

	holders   atomic.Int32
	lastToken atomic.Int64
	served    [instances]atomic.Int32
}

// deploy starts instance i, after its predecessor has finished its call.
func (f *fleet) deploy(i int, run version) {
	if f.stop[i] != nil {
		f.stop[i]()
	}
	c := redisClient(f.t, f.server)
	takeOld, locker := oldLibraries[f.library](c, fleetExpiry), newLocker(f.t, c, fencelock.TTL(fleetTTL))
	var stopping atomic.Bool
	var running sync.WaitGroup
	running.Go(func() {
		for ctx := f.t.Context(); ctx.Err() == nil && !stopping.Load(); {
			if err := run(ctx, takeOld, locker, "report", f.work); err == nil {
				f.served[i].Add(1)
			} else if ctx.Err() == nil {
				f.t.Logf("instance %d: %v", i, err) // any poller can be unlucky
			}
			time.Sleep(rand.N(40 * time.Millisecond))
		}
	})
	f.stop[i] = func() { stopping.Store(true); running.Wait() }
	f.t.Cleanup(f.stop[i])
}

func (f *fleet) work(_ context.Context, token fencelock.Token) error {
	assert.EqualValues(f.t, 1, f.holders.Add(1), "holders")
	defer f.holders.Add(-1)
	if token != 0 {
		assert.Less(f.t, f.lastToken.Swap(int64(token)), int64(token), "a fence would refuse this holder")
	}
	time.Sleep(20 * time.Millisecond)
	return nil
}

// requireAllServed fails unless each instance gets 10 of the next 1,000 locks. A poller that
// competes with our queue for one key gets about 3.
func (f *fleet) requireAllServed() {
	for i := range instances {
		f.served[i].Store(0)
	}
	served := make([]int32, instances)
	require.Eventually(f.t, func() bool {
		var total int32
		for i := range instances {
			served[i] = f.served[i].Load()
			total += served[i]
		}
		return slices.Min(served) >= 10 || total >= 1000
	}, 3*time.Minute, 10*time.Millisecond)
	f.t.Log("locks by instance:", served)
	require.GreaterOrEqual(f.t, slices.Min(served), int32(10), "an instance starves")
}

func (f *fleet) killAHolderOfBoth() {
	victim := testserver.StartWorker(f.t, "hold both", f.server.Addr(), f.library)
	require.Equal(f.t, "holding", victim.Line())
	require.NoError(f.t, f.work(f.t.Context(), 0)) // on its behalf
	victim.Kill()
}

func init() {
	testserver.RegisterWorker("hold both", func(args []string, in io.Reader, out io.Writer) error {
		c := goredis.NewClient(&goredis.Options{Addr: args[0]})
		locker, err := redis.New(c, fencelock.TTL(fleetTTL))
		if err != nil {
			return err
		}
		hold := func(context.Context, fencelock.Token) error {
			fmt.Fprintln(out, "holding")
			_, failure := io.Copy(io.Discard, in)
			return failure
		}
		for range 10 { // the old library may give up
			if err = withBoth(context.Background(), oldLibraries[args[1]](c, fleetExpiry), locker, "report", hold); err == nil {
				break
			}
		}
		return err
	})
}
