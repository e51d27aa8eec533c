package kube_test

import (
	"context"
	"fmt"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/cas"
	"github.com/fencelock/fencelock/internal/test/testcas"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/kube"
)

func TestWaiterObeysRetryAfter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		var refused time.Time
		var requests, early int
		client := &http.Client{Transport: testcas.RoundTripper(func(req *http.Request) (*http.Response, error) {
			mu.Lock()
			defer mu.Unlock()
			if requests++; time.Since(refused) < 5*time.Second {
				early++
			}
			code, body := http.StatusOK, `{"metadata":{"name":"a","resourceVersion":"1",`+
				`"annotations":{"fencelock.github.io/record":"{\"fencelock\":1,\"first\":1,\"last\":1}"}}}`
			if req.Method != http.MethodGet {
				code, body, refused = http.StatusTooManyRequests, "Too many requests, please try again later.", time.Now()
			}
			resp, err := reply(code, body)
			resp.Header = http.Header{"Date": {time.Now().UTC().Format(http.TimeFormat)}, "Retry-After": {"5"}}
			return resp, err
		})}
		l, err := kube.New(client, "https://127.0.0.1", "shop")
		_, err = testlock.Open(t, l, err).Acquire(t.Context(), "a", fencelock.Wait(time.Minute))
		require.ErrorIs(t, err, cas.ErrThrottled)
		require.NoError(t, l.Close(t.Context()))
		require.Zero(t, early, "of %d requests", requests)
		require.Greater(t, requests, 10, "it must go on trying")
	})
}

// These come from a proxy without a backend, and from a server that has not installed its paths.
func TestNotFoundThatIsNotAboutTheLeaseIsNoLoss(t *testing.T) {
	t.Parallel()
	s := newSpace(t)
	s.known("a")
	for _, body := range []string{
		"404 page not found",
		`{"kind":"Status","message":"the server could not find the requested resource","reason":"NotFound","details":{}}`,
	} {
		var starting atomic.Bool
		lock := testlock.Acquire(t, s.open(func(req *http.Request, server http.RoundTripper) (*http.Response, error) {
			if starting.Load() {
				return reply(http.StatusNotFound, body)
			}
			return server.RoundTrip(req)
		}), "a", fencelock.TTL(time.Hour))
		starting.Store(true)
		err := lock.Release(t.Context())
		starting.Store(false)
		require.ErrorContains(t, err, "404 Not Found")
		require.NoError(t, lock.Release(testlock.Long(t)))
	}
}

// The releases begin at different times, so that some meet each stage of the server's start.
func TestReleasesOutlastARestartOfTheServer(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	s := newSpaceOn(t, testserver.StartKube(t))
	var answers sync.Map
	l := s.open(func(req *http.Request, server http.RoundTripper) (*http.Response, error) {
		resp, err := server.RoundTrip(req)
		if err == nil {
			if _, seen := answers.LoadOrStore(resp.StatusCode, true); !seen {
				t.Log(time.Now().Format(time.StampMilli), req.Method, resp.Status)
			}
		}
		return resp, err
	}, fencelock.TTL(time.Hour))
	var locks []fencelock.Lock
	for i := range 40 {
		locks = append(locks, testlock.Acquire(t, l, s.known(fmt.Sprint("lock-", i))))
	}
	s.Kill()
	answers.Clear()
	for _, lock := range locks {
		require.Error(t, lock.Release(t.Context()))
		time.Sleep(time.Second / time.Duration(len(locks)))
	}
	s.Restart()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for _, lock := range locks {
		require.NoError(t, lock.Release(ctx))
	}
}
