package etcd_test

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/etcd"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

// The server does not notify all waiters of a release.
func TestAReleaseWakesOneWaiter(t *testing.T) {
	t.Parallel()
	const waiters = 20
	e := testserver.StartEtcd(t)
	c := client(t, e.Addr())
	lock := acquire(t, openPatient(t, e, fencelock.TTL(time.Hour)), "n")
	began := time.Now()
	var all []<-chan testlock.Result
	for range waiters {
		all = append(all, wants(t, c, openPatient(t, e, fencelock.TTL(time.Hour)), "n"))
	}
	eventually(t, func() bool { return watchers(t, e) >= 2*waiters }, "each has a watch, and one that keeps the stream open")
	requests := func() int { return received(e, "Txn", "Range") }
	events, before := e.Metric("etcd_debugging_mvcc_events_total"), requests()
	for _, got := range all {
		release(t, lock)
		lock = receive(t, got)
	}
	events, sent := e.Metric("etcd_debugging_mvcc_events_total")-events, requests()-before
	release(t, lock)
	require.LessOrEqual(t, events, 2*waiters, "to the next one, and a few more on a busy machine")
	polls := waiters * int(time.Since(began)/(10*time.Second)) // each looks that often unprompted
	require.LessOrEqual(t, sent-polls, 2*waiters+waiters/5,
		"a release, and a look; some may look once more on a busy machine")
	empty(t, c, "n")
}

// The server looks only every 100 ms at a watch that begins at a past revision.
func TestTheNextWaiterIsNotifiedAtOnce(t *testing.T) {
	e := testserver.SharedEtcd(t)
	c, name := client(t, e.Addr()), t.Name()
	log := &waiterLog{name: name}
	l, err := etcd.New(configured(t, clientv3.Config{Endpoints: one(e), DialOptions: log.taps()}))
	testlock.Open(t, l, err)
	lock := acquire(t, open(t, one(e)), name)
	got := wants(t, c, l, name)
	log.handOver(t, lock, got)
	require.NotContains(t, log.all(), askedForThePast)
}

// step is something that a waiter does or hears.
type step string

const (
	askedForWatch   step = "asked for a watch"
	askedForThePast step = "asked for a watch from a past revision"
	watchConfirmed  step = "watch confirmed"
	watchRefused    step = "watch refused"
	lookedAtQueue   step = "looked at the queue"
	notified        step = "notified"
)

// waiterLog records the steps of a client that waits for the lock name.
type waiterLog struct {
	name string

	mu    sync.Mutex
	steps []step
}

func (w *waiterLog) add(s step) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.steps = append(w.steps, s)
}

func (w *waiterLog) all() []step {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.steps)
}

// handOver releases lock when the waiter depends on its watch, and checks that the watch reports it.
func (w *waiterLog) handOver(t *testing.T, lock fencelock.Lock, got <-chan testlock.Result) {
	t.Helper()
	eventually(t, func() bool {
		steps := w.all()
		return len(steps) >= 2 && steps[len(steps)-1] == lookedAtQueue && steps[len(steps)-2] == watchConfirmed
	}, "the waiter watches")
	before := len(w.all())
	release(t, lock)
	release(t, receive(t, got))
	require.Contains(t, w.all()[before:], notified)
}

func (w *waiterLog) taps() []grpc.DialOption {
	return []grpc.DialOption{
		answers(func(request, _ any) {
			txn, ok := request.(*pb.TxnRequest)
			if ok && len(txn.Compare) == 0 && string(txn.Success[0].GetRequestRange().GetKey()) == etcd.QueuePrefix("fencelock/"+w.name) {
				w.add(lookedAtQueue)
			}
		}),
		grpc.WithChainStreamInterceptor(func(ctx context.Context, desc *grpc.StreamDesc,
			cc *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption,
		) (grpc.ClientStream, error) {
			s, err := open(ctx, desc, cc, method, opts...)
			return &loggedStream{ClientStream: s, log: w}, err
		}),
		patient,
	}
}

// loggedStream leaves out the watch that only keeps the stream open, which filters all events.
type loggedStream struct {
	grpc.ClientStream
	log    *waiterLog
	logged atomic.Bool // the client asks for one watch at a time
}

func (s *loggedStream) SendMsg(m any) error {
	if request, ok := m.(*pb.WatchRequest); ok && request.GetCreateRequest() != nil {
		create := request.GetCreateRequest()
		s.logged.Store(len(create.Filters) < 2)
		switch {
		case create.StartRevision != 0:
			s.log.add(askedForThePast)
		case s.logged.Load():
			s.log.add(askedForWatch)
		}
	}
	return s.ClientStream.SendMsg(m)
}

func (s *loggedStream) RecvMsg(m any) error {
	err := s.ClientStream.RecvMsg(m)
	switch resp, ok := m.(*pb.WatchResponse); {
	case !ok || err != nil:
	case len(resp.Events) > 0:
		s.log.add(notified)
	case !resp.Created || !s.logged.Load():
	case resp.Canceled:
		s.log.add(watchRefused)
	default:
		s.log.add(watchConfirmed)
	}
	return err
}
