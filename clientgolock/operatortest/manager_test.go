package operatortest

import (
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"net/http"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
	corev1 "k8s.io/api/core/v1"

	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

func TestMain(m *testing.M) {
	testserver.RegisterWorker("operator", operator)
	_ = flag.Set("test.parallel", "8") // a default; the tests mostly wait
	testserver.Main(m, goleak.IgnoreTopFunction("k8s.io/klog/v2.(*flushDaemon).run.func1"))
}

// The leader cannot reach the server, and keeps reconciling from its cache.
func TestCutOffLeaderStopsFirst(t *testing.T) {
	t.Parallel()
	_, leader, standby := deploy(t, shortRequests)
	leader.link.Drop(testserver.Both)
	require.Contains(t, leader.await(returned).Result, "leader election lost")
	requireHandOver(t, leader, standby)
}

// The server is back just when client-go, which has given up, asks for the release.
func TestLeaderThatHasGivenUpKeepsTheLockForItsWork(t *testing.T) {
	t.Parallel()
	_, leader, standby := deploy(t, shortRequests)
	leader.link.Freeze(testserver.Both)
	gaveUp := leader.await(returned)
	leader.link.Heal()
	first := requireHandOver(t, leader, standby)
	require.Greater(t, first.At.Sub(gaveUp.At), workTime)
}

func TestTerminatedLeaderFinishesAndReleases(t *testing.T) {
	t.Parallel()
	c, leader, standby := deploy(t, longRequests)
	standby.Pause() // or it would take the Lease before we look
	leader.awaitFreshWork()
	require.NoError(t, syscall.Kill(leader.PID(), syscall.SIGTERM))
	require.Empty(t, leader.await(returned).Result)
	require.Contains(t, c.Must("GET", c.leases()+"/shop-operator", ""), `"holderIdentity":""`)
	standby.Resume()
	requireHandOver(t, leader, standby)
}

func TestFenceRefusesAStoppedLeader(t *testing.T) {
	t.Parallel()
	c, leader, standby := deploy(t, longRequests)
	leader.awaitFreshWork()
	leader.Pause()
	standby.awaitWrite()
	leader.Resume()
	require.Equal(t, stale, leader.await(ended).Result)
	require.Contains(t, leader.await(returned).Result, "leader election lost")
	require.Equal(t, ended, leader.finish().Kind)
	require.Equal(t, stale, leader.lastWork.Result, "it has begun another reconcile")

	var plan corev1.ConfigMap
	require.NoError(t, json.Unmarshal([]byte(c.Must("GET", c.configMaps()+"/plan", "")), &plan))
	require.Equal(t, "standby", plan.Data["by"])
}

// requireHandOver checks that the standby writes, and has begun after the leader's last reconcile.
// It returns that beginning.
func requireHandOver(t *testing.T, leader, standby *pod) event {
	first := standby.await(began)
	standby.awaitWrite()
	last := leader.finish()
	require.Equal(t, ended, last.Kind)
	require.True(t, last.At.Before(first.At), "the reconciles overlap by %v", last.At.Sub(first.At))
	t.Logf("the standby began %v after the leader's last reconcile", first.At.Sub(last.At))
	return first
}

// deploy starts two operators with the Role of the page. It returns when the leader has written, and
// the standby answers its probe.
func deploy(t *testing.T, requestTime time.Duration) (c cluster, leader, standby *pod) {
	c = newCluster(t)
	c.grant("fencelock", manifest(t, "Role"))
	c.grant("plans", `{metadata: {name: plans}, rules: [{apiGroups: [""], resources: [configmaps], verbs: [get, list, watch, update]}]}`)
	c.Must("POST", c.configMaps(), "metadata: {name: plan}")
	leader = startPod(t, c, "leader", requestTime)
	leader.awaitWrite()
	standby = startPod(t, c, "standby", requestTime)
	prober := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	testlock.Eventually(t, func() bool {
		resp, err := prober.Get("http://" + standby.probeAddr + "/healthz")
		if err != nil {
			return false
		}
		resp.Body.Close()
		return resp.StatusCode == http.StatusOK
	}, "the standby answers /healthz")
	return c, leader, standby
}

// pod is a running operator.
type pod struct {
	*testserver.Worker
	t         *testing.T
	link      *testserver.Proxy // to the API server
	probeAddr string
	lastWork  event // the last began or ended that was read
}

func startPod(t *testing.T, c cluster, id string, requestTime time.Duration) *pod {
	spare := testserver.NewProxy(t, c.Addr()) // for its port, which stays reserved
	spare.Close()
	p := &pod{t: t, link: testserver.NewProxy(t, c.Addr()), probeAddr: spare.Addr()}
	p.Worker = testserver.StartWorker(t, "operator", id, "https://"+p.link.Addr(), c.CAFile(), c.namespace, p.probeAddr,
		requestTime.String())
	return p
}

func (p *pod) next() (e event, err error) {
	line, err := p.TryLine(2 * time.Minute)
	if err != nil {
		return e, fmt.Errorf("%w\n%s", err, p.Log())
	}
	require.NoError(p.t, json.Unmarshal([]byte(line), &e), line)
	if e.Kind != returned {
		p.lastWork = e
	}
	return e, nil
}

// awaitMatch skips the events that do not match.
func (p *pod) awaitMatch(match func(event) bool) event {
	for deadline := time.Now().Add(2 * time.Minute); ; {
		e, err := p.next()
		require.NoError(p.t, err)
		if match(e) {
			return e
		}
		require.True(p.t, time.Now().Before(deadline), "the event does not come; the last was %+v", e)
	}
}

func (p *pod) await(kind string) event {
	return p.awaitMatch(func(e event) bool { return e.Kind == kind })
}

func (p *pod) awaitWrite() {
	p.awaitMatch(func(e event) bool { return e.Kind == ended && e.Result == "" })
}

// awaitFreshWork returns at the beginning of a reconcile.
func (p *pod) awaitFreshWork() {
	now := time.Now()
	p.awaitMatch(func(e event) bool { return e.Kind == began && e.At.After(now) })
}

// finish ends the process, and returns the last event of its reconciles.
func (p *pod) finish() event {
	p.Wait()
	for {
		if _, err := p.next(); err != nil {
			require.ErrorIs(p.t, err, io.EOF)
			return p.lastWork
		}
	}
}
