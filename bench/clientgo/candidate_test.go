package clientgo

import (
	"context"
	"crypto/rand"
	"errors"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-logr/logr"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	coordinationv1 "k8s.io/client-go/kubernetes/typed/coordination/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/leaderelection"
	"k8s.io/client-go/tools/leaderelection/resourcelock"
	"k8s.io/klog/v2"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/elect"
	"github.com/fencelock/fencelock/internal/test/testcas"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/kube"
)

func TestMain(m *testing.M) {
	klog.SetLogger(logr.Discard())
	testserver.Main(m, goleak.IgnoreTopFunction("k8s.io/klog/v2.(*flushDaemon).run.func1"))
}

func configFor(server *testserver.Kube) *rest.Config {
	return &rest.Config{Host: server.URL(), BearerToken: testserver.KubeAdmin, CAFile: server.CAFile()}
}

// lease is what candidates compete for.
type lease struct {
	server          *testserver.Kube
	namespace, name string
}

// elector takes part in the election until ctx ends or its term is over, and then releases the
// Lease. It calls lead with a context that ends with the term.
type elector func(ctx context.Context, l lease, client *http.Client, lead func(context.Context)) error

func theirs(duration, renewDeadline, retryPeriod time.Duration, releaseOnCancel bool) elector {
	return func(ctx context.Context, l lease, client *http.Client, lead func(context.Context)) error {
		leases, err := coordinationv1.NewForConfigAndClient(configFor(l.server), client)
		if err != nil {
			return err
		}
		leaderelection.RunOrDie(ctx, leaderelection.LeaderElectionConfig{
			Lock: &resourcelock.LeaseLock{
				LeaseMeta:  metav1.ObjectMeta{Namespace: l.namespace, Name: l.name},
				Client:     leases,
				LockConfig: resourcelock.ResourceLockConfig{Identity: rand.Text()},
			},
			LeaseDuration: duration, RenewDeadline: renewDeadline, RetryPeriod: retryPeriod, ReleaseOnCancel: releaseOnCancel,
			Callbacks: leaderelection.LeaderCallbacks{OnStartedLeading: lead, OnStoppedLeading: func() {}},
		})
		return nil
	}
}

func ours(ttl time.Duration) elector {
	return func(ctx context.Context, l lease, client *http.Client, lead func(context.Context)) error {
		locker, err := kube.New(client, l.server.URL(), l.namespace, fencelock.Prefix(""), fencelock.TTL(ttl))
		if err != nil {
			return err
		}
		ctx, stop := context.WithCancel(ctx)
		defer stop()
		err = elect.New(locker, l.name).Run(ctx, func(term context.Context, _ fencelock.Token) error {
			lead(term)
			<-term.Done()
			stop()
			return nil
		})
		if ctx.Err() != nil {
			err = nil
		}
		return errors.Join(err, locker.Close(context.WithoutCancel(ctx)))
	}
}

// candidate stands for one process.
type candidate struct {
	leads   chan context.Context // receives its term
	release func()
	refused atomic.Bool
	hung    atomic.Bool
}

// crash and hang look like a crash to the others. The candidate runs on, so we see how long it
// leads. After crash its requests fail at once, and after hang they get no answer.
func (c *candidate) crash() { c.refused.Store(true) }
func (c *candidate) hang()  { c.hung.Store(true) }

func start(tb testing.TB, l lease, run elector) *candidate {
	client, err := rest.HTTPClientFor(configFor(l.server))
	require.NoError(tb, err)
	ctx, cancel := context.WithCancel(context.Background())
	c, done := &candidate{leads: make(chan context.Context, 1), release: cancel}, make(chan struct{})
	healed := make(chan struct{})
	cuttable := &http.Client{Transport: testcas.RoundTripper(func(req *http.Request) (*http.Response, error) {
		if c.refused.Load() {
			return nil, testcas.ErrNetwork
		}
		if c.hung.Load() {
			select {
			case <-req.Context().Done():
				return nil, req.Context().Err()
			case <-healed:
			}
		}
		return client.Transport.RoundTrip(req)
	})}
	go func() {
		defer close(done)
		assert.NoError(tb, run(ctx, l, cuttable, func(term context.Context) { c.leads <- term }))
	}()
	tb.Cleanup(func() {
		cancel()
		c.refused.Store(false)
		close(healed)
		<-done
	})
	return c
}

// term waits until c leads. It returns nil if that does not happen in time.
func (c *candidate) term(within time.Duration) context.Context {
	select {
	case term := <-c.leads:
		return term
	case <-time.After(within):
		return nil
	}
}
