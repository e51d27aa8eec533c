package clientgolock_test

import (
	"context"
	"io"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"k8s.io/client-go/tools/leaderelection"
	"k8s.io/client-go/tools/leaderelection/resourcelock"
	"k8s.io/klog/v2"
	"k8s.io/klog/v2/textlogger"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/clientgolock"
	"github.com/fencelock/fencelock/internal/test/testshort"
	"github.com/fencelock/fencelock/mem"
)

const (
	name = "operator"

	// The defaults.
	stopTime = 5 * time.Second
	margin   = 17 * time.Second
)

func TestMain(m *testing.M) {
	klog.SetLogger(textlogger.NewLogger(textlogger.NewConfig(textlogger.Output(io.Discard))))
	testshort.ByDefault()
	os.Exit(m.Run())
}

// world has client-go's real electors with the defaults of controller-runtime, on a simulated clock.
type world struct {
	t      *testing.T
	server *mem.Server
}

func simulate(t *testing.T, name string, f func(*testing.T, *world)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) { f(t, &world{t, mem.NewServer()}) })
	})
}

func (w *world) open(opts ...fencelock.Option) *mem.Locker {
	locker, err := mem.New(w.server, opts...)
	require.NoError(w.t, err)
	w.t.Cleanup(func() {
		locker.Link().Heal()
		locker.Close(context.Background())
	})
	return locker
}

type grant struct {
	at    time.Time
	token fencelock.Token
}

// rival waits in the server's queue, so unlike an elector it gets the lock at the first moment.
func (w *world) rival() <-chan grant {
	locker, granted := w.open(), make(chan grant, 1)
	go func() {
		if lock, err := locker.Acquire(w.t.Context(), name); err == nil {
			granted <- grant{time.Now(), lock.Token()}
		}
	}()
	return granted
}

// candidate is a process whose work needs all of StopTime to stop.
type candidate struct {
	t        *testing.T
	locker   *mem.Locker
	lock     *clientgolock.Lock
	election leaderelection.LeaderElectionConfig
	elector  *leaderelection.LeaderElector
	returned chan struct{} // closed when the last Run has returned
	terms    chan fencelock.Token
	working  atomic.Bool

	mu      sync.Mutex
	stopped time.Time
	seen    []string
}

func (w *world) candidate(identity string, opts ...fencelock.Option) *candidate {
	c := &candidate{t: w.t, locker: w.open(append(opts, fencelock.Holder(identity))...), terms: make(chan fencelock.Token, 8)}
	c.election = leaderelection.LeaderElectionConfig{
		LeaseDuration: 15 * time.Second, RenewDeadline: 10 * time.Second, RetryPeriod: 2 * time.Second,
		Callbacks: leaderelection.LeaderCallbacks{
			OnStartedLeading: c.work,
			OnStoppedLeading: func() {},
			OnNewLeader: func(leader string) {
				c.mu.Lock()
				defer c.mu.Unlock()
				c.seen = append(c.seen, leader)
			},
		},
	}
	c.use(c.locker, clientgolock.Config{Identity: identity})
	w.t.Cleanup(func() {
		time.Sleep(stopTime)
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		assert.NoError(w.t, c.lock.Wait(ctx))
	})
	return c
}

func (c *candidate) use(locker fencelock.Locker, config clientgolock.Config) {
	lock, err := clientgolock.New(locker, name, config)
	require.NoError(c.t, err)
	c.lock, c.election.Lock = lock, lock
}

func (c *candidate) work(ctx context.Context) {
	assert.False(c.t, c.working.Swap(true), "the work of the last term is still running")
	token, err := c.lock.Token()
	assert.NoError(c.t, err)
	c.terms <- token
	<-ctx.Done()
	time.Sleep(stopTime - time.Nanosecond)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.stopped = time.Now()
	c.working.Store(false)
}

// run starts the elector. stop cancels it and waits until it has returned.
func (c *candidate) run() (stop func()) {
	if c.elector == nil {
		var err error
		c.elector, err = leaderelection.NewLeaderElector(c.election)
		require.NoError(c.t, err)
	}
	ctx, cancel := context.WithCancel(c.t.Context())
	elector, returned := c.elector, make(chan struct{})
	c.returned = returned
	go func() {
		defer close(returned)
		elector.Run(ctx)
	}()
	return func() {
		cancel()
		<-returned
	}
}

func (c *candidate) awaitTerm() fencelock.Token {
	c.t.Helper()
	select {
	case token := <-c.terms:
		synctest.Wait()
		return token
	case <-time.After(5 * time.Minute):
		c.t.Fatal("it has not become the leader")
		return 0
	}
}

func (c *candidate) stoppedAt() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.stopped
}

// leaders returns the arguments of OnNewLeader.
func (c *candidate) leaders() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.seen)
}

// failureCounter counts the elector's renewals that fail.
type failureCounter struct {
	*clientgolock.Lock
	count atomic.Int64
	first atomic.Pointer[error]
}

func (f *failureCounter) Update(ctx context.Context, record resourcelock.LeaderElectionRecord) error {
	err := f.Lock.Update(ctx, record)
	if err != nil {
		f.count.Add(1)
		f.first.CompareAndSwap(nil, &err)
	}
	return err
}
