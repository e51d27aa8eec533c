package etcd_test

import (
	"context"
	"fmt"
	"math"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/etcd"
	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

// renewals counts the confirmed renewals of a lock.
type renewals struct{ atomic.Int32 }

func (r *renewals) of(name string) fencelock.Option {
	return fencelock.Observe(func(_ context.Context, event fencelock.Event) {
		if event.Kind == fencelock.EventRenew && event.Name == name && event.Err == nil {
			r.Add(1)
		}
	})
}

// trigger renews lock, and fails the test if it is lost instead.
func (r *renewals) trigger(t *testing.T, lock fencelock.Lock) {
	t.Helper()
	before := r.Load()
	lease.RenewNow(lock)
	require.Eventually(t, func() bool { return r.Load() > before || lock.Err() != nil }, time.Minute, 5*time.Millisecond)
	require.NoError(t, lock.Err())
}

func TestCallsInFlightAreBoundedAndRenewalsGoFirst(t *testing.T) {
	t.Parallel()
	const calls, bound = 200, 64
	name, answer := t.Name(), make(chan struct{})
	var inFlight atomic.Int32
	renewed := new(renewals)
	l := tapped(t, testserver.SharedEtcd(t), grpc.WithChainUnaryInterceptor(func(ctx context.Context, method string, request, reply any,
		cc *grpc.ClientConn, call grpc.UnaryInvoker, opts ...grpc.CallOption,
	) error {
		if txn, ok := request.(*pb.TxnRequest); ok && writes(txn, "fencelock/"+name+"/burst") {
			if inFlight.Add(1) == bound+1 {
				t.Errorf("more than %d calls are in flight", bound)
			}
			defer inFlight.Add(-1)
			select {
			case <-answer:
			case <-ctx.Done():
				return status.FromContextError(ctx.Err()).Err()
			}
		}
		return call(ctx, method, request, reply, cc, opts...)
	}), fencelock.TTL(time.Hour), renewed.of(name))
	held, ctx := acquire(t, l, name), long(t)
	var all sync.WaitGroup
	defer all.Wait()
	defer close(answer)
	for i := range calls {
		all.Go(func() {
			_, err := l.Acquire(ctx, fmt.Sprint(name, "/burst", i))
			assert.NoError(t, err)
		})
	}
	eventually(t, func() bool { return inFlight.Load() >= bound }, "the server is overrun")
	renewed.trigger(t, held)
}

// In a burst, the calls that wait for their turn take longer than the engine gives a release.
func TestReleasesDoNotWaitBehindAcquisitions(t *testing.T) {
	t.Parallel()
	const bound = 64
	name, answer := t.Name(), make(chan struct{})
	var inFlight atomic.Int32
	l := tapped(t, testserver.SharedEtcd(t), grpc.WithChainUnaryInterceptor(func(ctx context.Context, method string, request, reply any,
		cc *grpc.ClientConn, call grpc.UnaryInvoker, opts ...grpc.CallOption,
	) error {
		if txn, ok := request.(*pb.TxnRequest); ok && writes(txn, "fencelock/"+name+"/burst") {
			inFlight.Add(1)
			<-answer
		}
		return call(ctx, method, request, reply, cc, opts...)
	}), fencelock.TTL(time.Minute))
	ctx := long(t)
	locks := []fencelock.Lock{
		acquire(t, l, name+"/alone"),
		acquire(t, l, name+"/shared", fencelock.Shared()),
		acquire(t, l, name+"/kept", fencelock.MinHold(time.Minute)),
	}
	var burst, releases sync.WaitGroup
	defer burst.Wait()
	defer close(answer)
	for i := range bound {
		burst.Go(func() {
			_, err := l.Acquire(ctx, fmt.Sprint(name, "/burst", i))
			assert.NoError(t, err)
		})
	}
	eventually(t, func() bool { return inFlight.Load() == bound }, "acquisitions have all turns")
	for i, lock := range locks {
		releases.Go(func() { assert.NoError(t, lock.Release(ctx), "lock %d", i) })
	}
	releases.Wait()
}

// scans counts how often the server has read all shared keys of a lock for one transaction.
func scans(txn *pb.TxnRequest, reply *pb.TxnResponse) (n int) {
	coversAll := func(key, end []byte) bool {
		lock, _, inQueue := strings.Cut(string(key), "#")
		return inQueue && string(end) > lock+"#shared-z"
	}
	for _, c := range txn.Compare {
		if coversAll(c.Key, c.RangeEnd) {
			n++
		}
	}
	ops := txn.Failure
	if reply.Succeeded {
		ops = txn.Success
	}
	for i, op := range ops {
		if get := op.GetRequestRange(); get != nil && coversAll(get.Key, get.RangeEnd) {
			n++
		}
		if nested := op.GetRequestTxn(); nested != nil {
			n += scans(nested, reply.Responses[i].GetResponseTxn())
		}
	}
	return n
}

// If each of n calls made the server read all keys of the queue, the work would grow with n².
func TestTheWorkOfABurstIsInProportionToItsCalls(t *testing.T) {
	calls := 5000
	if testing.Short() {
		calls = 800
	}
	for what, c := range map[string]struct {
		taken    bool
		requests int // for each call, at most
	}{
		"Free":  {false, 3}, // enter, store the token, leave
		"Taken": {true, 6},  // try, enter, look twice, store the token, leave
	} {
		t.Run(what, func(t *testing.T) {
			e := testserver.SharedEtcd(t)
			name, ttl := t.Name(), fencelock.TTL(5*time.Minute)
			var sent, scanned, entered atomic.Int64
			l := tapped(t, e, grpc.WithChainUnaryInterceptor(func(ctx context.Context, method string, request, reply any,
				cc *grpc.ClientConn, call grpc.UnaryInvoker, opts ...grpc.CallOption,
			) error {
				sent.Add(1)
				err := call(ctx, method, request, reply, cc, opts...)
				if txn, ok := request.(*pb.TxnRequest); ok && err == nil {
					scanned.Add(int64(scans(txn, reply.(*pb.TxnResponse))))
					if reply.(*pb.TxnResponse).Succeeded && writes(txn, etcd.QueuePrefix("fencelock/"+name)) {
						entered.Add(1)
					}
				}
				return err
			}), ttl)
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
			defer cancel()
			var holder fencelock.Lock
			if c.taken {
				holder = acquire(t, open(t, one(e), ttl), name)
			}
			locks, errs := make([]fencelock.Lock, calls), make([]error, calls)
			var all sync.WaitGroup
			for i := range calls {
				all.Go(func() { locks[i], errs[i] = l.Acquire(ctx, name, fencelock.Shared()) })
			}
			if c.taken {
				require.Eventually(t, func() bool { return entered.Load() >= int64(calls) }, time.Minute, 5*time.Millisecond)
				release(t, holder)
			}
			all.Wait()
			for i, lock := range locks {
				require.NoError(t, errs[i])
				require.Equal(t, locks[0].Token(), lock.Token())
			}
			for i, lock := range locks {
				all.Go(func() { errs[i] = lock.Release(ctx) })
			}
			all.Wait()
			for _, err := range errs {
				require.NoError(t, err)
			}
			require.Empty(t, keys(t, client(t, e.Addr()), "fencelock/"+name+"%shared"), "the last one deletes the token")
			t.Logf("%d calls: %d requests, %d scans", calls, sent.Load(), scanned.Load())
			require.LessOrEqual(t, sent.Load(), int64((c.requests+1)*calls), "a busy machine repeats some, and waiters look again")
			require.Less(t, scanned.Load(), int64(calls*3/4))
		})
	}
}

// In a burst, many releases are applied long before their replies arrive. Their keys are gone, so
// they cannot show that somebody else still shares the lock.
func TestAReleaseReadsNoOtherKeysWhileEarlierReleasesAwaitTheirReplies(t *testing.T) {
	const unanswered, answered = 56, 8
	e, name, answer := testserver.SharedEtcd(t), t.Name(), make(chan struct{})
	var withheld sync.Map // of keys
	var scanned atomic.Int64
	l := tapped(t, e, grpc.WithChainUnaryInterceptor(func(ctx context.Context, method string, request, reply any,
		cc *grpc.ClientConn, call grpc.UnaryInvoker, opts ...grpc.CallOption,
	) error {
		err := call(ctx, method, request, reply, cc, opts...)
		txn, ok := request.(*pb.TxnRequest)
		if !ok || err != nil || txn.Success[0].GetRequestDeleteRange() == nil {
			return err
		}
		if _, ok = withheld.Load(string(txn.Success[0].GetRequestDeleteRange().Key)); ok {
			<-answer
		} else {
			scanned.Add(int64(scans(txn, reply.(*pb.TxnResponse))))
		}
		return nil
	}), fencelock.TTL(time.Hour))
	locks := make([]fencelock.Lock, unanswered+answered)
	for i := range locks {
		locks[i] = acquire(t, l, name, fencelock.Shared())
	}
	c, ctx := client(t, e.Addr()), long(t)
	var all sync.WaitGroup
	defer all.Wait()
	defer close(answer)
	for i, kv := range queue(t, c, name)[:unanswered] {
		withheld.Store(string(kv.Key), true)
		all.Go(func() { assert.NoError(t, locks[i].Release(ctx)) })
	}
	eventually(t, func() bool { return len(queue(t, c, name)) == answered }, "the releases are applied")
	for _, lock := range locks[unanswered:] {
		release(t, lock)
	}
	require.EqualValues(t, 1, scanned.Load(), "only the last one has to look for others")
	require.Empty(t, keys(t, c, "fencelock/"+name+"%shared"), "and it deletes the token")
}

func TestRepliesMayTakeATenthOfTheTTL(t *testing.T) {
	t.Parallel()
	e := testserver.SharedEtcd(t)
	slow := func(t *testing.T, ttl time.Duration) (l *etcd.Locker, renewed *renewals, slowDown func()) {
		t.Parallel()
		p := testserver.NewProxy(t, e.Addr())
		renewed = new(renewals)
		l = open(t, []string{p.Addr()}, fencelock.TTL(ttl), renewed.of(t.Name()))
		return l, renewed, func() { p.Delay(testserver.ToClient, ttl/10, 0) }
	}
	t.Run("FromTheStart", func(t *testing.T) {
		l, _, slowDown := slow(t, 18*time.Second)
		slowDown()
		release(t, acquire(t, l, t.Name()))
	})
	t.Run("WhileALockIsHeld", func(t *testing.T) {
		l, renewed, slowDown := slow(t, 22*time.Second)
		lock := acquire(t, l, t.Name())
		slowDown()
		renewed.trigger(t, lock)
		release(t, lock)
	})
	t.Run("WithAWaiter", func(t *testing.T) {
		if testing.Short() {
			t.Skip("long: make test-long runs it")
		}
		l, renewed, slowDown := slow(t, 30*time.Second)
		slowDown()
		c, name := client(t, e.Addr()), t.Name()
		release(t, acquire(t, l, name, fencelock.Shared()))
		lock := acquire(t, open(t, one(e)), name)
		got := wants(t, c, l, name)
		release(t, lock)
		lock = receive(t, got)
		renewed.trigger(t, lock)
		release(t, lock)
	})
}

func TestLongDurationsWorkOrAreRefusedByName(t *testing.T) {
	e := testserver.SharedEtcd(t)
	const day, longestLease = 24 * time.Hour, 9_000_000_000 * time.Second
	l, other := open(t, one(e)), open(t, one(e))
	for _, d := range []time.Duration{30 * day, 100 * 365 * day, longestLease, longestLease + 1, math.MaxInt64} {
		for what, option := range map[string]fencelock.Option{
			"TTL": fencelock.TTL(d), "MinHold": fencelock.MinHold(d), "Wait": fencelock.Wait(d), "Backoff": fencelock.Backoff(d, d),
		} {
			name := fmt.Sprint(t.Name(), what, d)
			if d > longestLease && (what == "TTL" || what == "MinHold") {
				_, err := l.Acquire(long(t), name, option)
				require.ErrorContains(t, err, fmt.Sprintf("option %s(%v) is too long", what, d))
				continue
			}
			lock := acquire(t, l, name, option)
			_, err := other.TryAcquire(long(t), name)
			require.ErrorIs(t, err, fencelock.ErrHeld, name)
			release(t, lock)
			if what == "MinHold" {
				_, err = other.TryAcquire(long(t), name)
				require.ErrorIs(t, err, fencelock.ErrHeld, name)
				require.NoError(t, l.Break(long(t), name, lock.Token()))
			}
			release(t, testlock.Try(t, other, name))
		}
	}
	_, err := etcd.New(client(t, e.Addr()), fencelock.TTL(math.MaxInt64))
	require.ErrorContains(t, err, "option TTL")
}
