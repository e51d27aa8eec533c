package etcd_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

// watchStreams sees the streams for watches of a Locker.
type watchStreams struct {
	wrap func(number int, s grpc.ClientStream) grpc.ClientStream

	mu  sync.Mutex
	ids []string // different ones, in the order in which they were opened
}

func (w *watchStreams) tap() grpc.DialOption {
	return grpc.WithChainStreamInterceptor(func(ctx context.Context, desc *grpc.StreamDesc,
		cc *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption,
	) (grpc.ClientStream, error) {
		s, err := open(ctx, desc, cc, method, opts...)
		md, _ := metadata.FromOutgoingContext(ctx)
		id := md.Get("fencelock-stream")
		if err != nil || len(id) == 0 {
			return s, err
		}
		w.mu.Lock()
		defer w.mu.Unlock()
		for i, other := range w.ids { // the client may open a stream again
			if other == id[0] {
				return w.wrap(i+1, s), nil
			}
		}
		w.ids = append(w.ids, id[0])
		return w.wrap(len(w.ids), s), nil
	})
}

func (w *watchStreams) count() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return len(w.ids)
}

// silentWatch does not send requests for watches.
type silentWatch struct{ grpc.ClientStream }

func (silentWatch) SendMsg(any) error { return nil }

// The member that should confirm the watch hangs for longer than the TTL.
func TestAWaiterKeepsItsPlaceWithoutAWatch(t *testing.T) {
	t.Parallel()
	e := testserver.SharedEtcd(t)
	c, name := client(t, e.Addr()), t.Name()
	streams := &watchStreams{wrap: func(_ int, s grpc.ClientStream) grpc.ClientStream { return silentWatch{s} }}
	l := tapped(t, e, streams.tap(), fencelock.TTL(briefTTL))
	lock := acquire(t, open(t, one(e)), name)
	got := wants(t, c, l, name)
	before, queued := queue(t, c, name), time.Now()
	require.Eventually(t, func() bool { return streams.count() >= 3 && time.Since(queued) > briefTTL+time.Second },
		time.Minute, 5*time.Millisecond, "it has given up two streams, and has waited for longer than the TTL")
	require.Equal(t, before, queue(t, c, name))
	release(t, lock)
	release(t, receive(t, got))
}

// staleWatch refuses all watches but the first one, as a server does when the token of the stream has expired.
type staleWatch struct {
	grpc.ClientStream
	confirmed int
	refuse    <-chan struct{} // closed when it may answer the others
}

func (s *staleWatch) RecvMsg(m any) error {
	err := s.ClientStream.RecvMsg(m)
	if resp, ok := m.(*pb.WatchResponse); ok && err == nil && resp.Created {
		if s.confirmed++; s.confirmed > 1 {
			<-s.refuse
			resp.WatchId, resp.Canceled, resp.CancelReason = -1, true, "rpc error: code = PermissionDenied desc = etcdserver: permission denied"
		}
	}
	return err
}

// A waiter whose watch is refused must not close the new stream that the others already use.
func TestWaitersReplaceAStaleStreamOnlyOnce(t *testing.T) {
	t.Parallel()
	e := testserver.SharedEtcd(t)
	c := client(t, e.Addr())
	refuse := make(chan struct{})
	streams := &watchStreams{wrap: func(number int, s grpc.ClientStream) grpc.ClientStream {
		if number == 1 {
			return &staleWatch{ClientStream: s, refuse: refuse}
		}
		return s
	}}
	l, holder := tapped(t, e, streams.tap()), open(t, one(e))
	const waiters = 20
	var locks []fencelock.Lock
	var got []<-chan testlock.Result
	for i := range waiters {
		locks = append(locks, acquire(t, holder, fmt.Sprint(t.Name(), i)))
	}
	began := time.Now()
	for i := range waiters {
		got = append(got, wants(t, c, l, fmt.Sprint(t.Name(), i)))
	}
	close(refuse)
	for i := range waiters {
		release(t, locks[i])
		release(t, receive(t, got[i]))
	}
	// A waiter also replaces a stream that is too slow, but gives it at least two seconds.
	slow := int(time.Since(began) / (2 * time.Second))
	require.GreaterOrEqual(t, streams.count(), 2)
	require.LessOrEqual(t, streams.count(), 2+slow)
}
