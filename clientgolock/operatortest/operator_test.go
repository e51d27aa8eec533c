package operatortest

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/go-logr/logr"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/rest"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/healthz"
	"sigs.k8s.io/controller-runtime/pkg/reconcile"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

// A reconcile ignores its ctx. It works for workTime, and then makes two requests.
const workTime = 3 * time.Second

// The limits for such a request. With short ones, a reconcile ends within the default StopTime.
const shortRequests, longRequests = time.Second, time.Minute

// event is a line of an operator's output.
type event struct {
	Kind   string // one of the constants below
	At     time.Time
	Result string
}

const (
	began    = "began"    // a reconcile has a token and begins its work
	ended    = "ended"    // its Result is "", stale or the text of an error
	returned = "returned" // the Manager, with its error as the Result
	stale    = "stale"
)

// operator is a process that reconciles all the time. It outlives its Manager until its input ends,
// so that no exit cuts a reconcile short.
func operator(args []string, in io.Reader, out io.Writer) error {
	id, host, caFile, namespace, probeAddr := args[0], args[1], args[2], args[3], args[4]
	requestTime, err := time.ParseDuration(args[5])
	if err != nil {
		return err
	}
	ctrl.SetLogger(logr.Discard())
	config := &rest.Config{Host: host, BearerToken: testserver.KubeUser, CAFile: caFile}
	mgr, lock, err := newManager(config, namespace, probeAddr)
	if err != nil {
		return err
	}
	var printing sync.Mutex
	report := func(kind string, result error) {
		e := event{Kind: kind, At: time.Now()}
		if errors.Is(result, fencelock.ErrStale) {
			e.Result = stale
		} else if result != nil {
			e.Result = result.Error()
		}
		printing.Lock()
		defer printing.Unlock()
		json.NewEncoder(out).Encode(e)
	}
	err = errors.Join(
		mgr.AddHealthzCheck("ping", healthz.Ping),
		ctrl.NewControllerManagedBy(mgr).For(&corev1.ConfigMap{}).Complete(reconcile.Func(
			func(ctx context.Context, req ctrl.Request) (ctrl.Result, error) {
				slow := &slowClient{Client: mgr.GetClient(), server: mgr.GetAPIReader(), limit: requestTime, begin: func() { report(began, nil) }}
				r := reconciler{slow, lock, func() map[string]string { return map[string]string{"by": id, "at": fmt.Sprint(time.Now())} }}
				if _, failed := r.Reconcile(context.WithoutCancel(ctx), req); slow.begun {
					report(ended, failed)
				}
				return ctrl.Result{RequeueAfter: 10 * time.Millisecond}, nil
			})))
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctrl.SetupSignalHandler())
	defer cancel()
	var reading sync.WaitGroup
	reading.Go(func() {
		io.Copy(io.Discard, in)
		cancel()
	})
	report(returned, mgr.Start(ctx))
	reading.Wait()
	return nil
}

// slowClient works between the token and the read. It reads from the server, so that only the fence
// can refuse a write, and not an old resourceVersion.
type slowClient struct {
	client.Client
	server client.Reader
	limit  time.Duration
	begin  func()
	begun  bool
}

func (s *slowClient) Get(ctx context.Context, key client.ObjectKey, o client.Object, opts ...client.GetOption) error {
	s.begun = true
	s.begin()
	time.Sleep(workTime)
	ctx, cancel := context.WithTimeout(ctx, s.limit)
	defer cancel()
	return s.server.Get(ctx, key, o, opts...)
}

func (s *slowClient) Update(ctx context.Context, o client.Object, opts ...client.UpdateOption) error {
	ctx, cancel := context.WithTimeout(ctx, s.limit)
	defer cancel()
	return s.Client.Update(ctx, o, opts...)
}
