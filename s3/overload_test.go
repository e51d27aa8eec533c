package s3_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/cas"
	"github.com/fencelock/fencelock/internal/test/testcas"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/s3"
)

// inBubble runs f on a simulated clock, with a gofakes3 that needs no network.
func inBubble(t *testing.T, intercept interceptor, f func(*testing.T, *cas.Locker, *s3.Fence)) {
	synctest.Test(t, func(t *testing.T) {
		objects := s3mem.New()
		require.NoError(t, objects.CreateBucket("bucket"))
		handler := gofakes3.New(objects, gofakes3.WithoutVersioning()).Server()
		server := testcas.RoundTripper(func(req *http.Request) (*http.Response, error) {
			reply := httptest.NewRecorder()
			reply.Header().Set("Date", time.Now().UTC().Format(http.TimeFormat))
			req.Header.Set("Content-Length", fmt.Sprint(req.ContentLength))
			handler.ServeHTTP(reply, req)
			return reply.Result(), nil
		})
		client := newClient("127.0.0.1", testcas.RoundTripper(func(req *http.Request) (*http.Response, error) { return intercept(req, server) }))
		fence, err := s3.NewFence(client, "bucket", dir)
		require.NoError(t, err)
		l, err := s3.New(client, "bucket", dir)
		f(t, testlock.Open(t, l, err), fence)
	})
}

func TestEveryConflictIsALostRace(t *testing.T) {
	for _, code := range []string{"ConditionalRequestConflict", "ConcurrentModification", "OperationAborted"} {
		for _, part := range []string{"checks/", "locks/", "fences/"} {
			inBubble(t, refusesWrites(3, part, http.StatusConflict, code), func(t *testing.T, l *cas.Locker, fence *s3.Fence) {
				require.NoError(t, fence.Put(t.Context(), "a", testlock.Try(t, l, "a").Token(), nil))
			})
		}
	}
}

// This is the limit of Cloudflare's R2.
func TestOneWriteASecondToAKeyIsEnough(t *testing.T) {
	var mu sync.Mutex
	last := make(map[string]time.Time)
	inBubble(t, func(req *http.Request, server http.RoundTripper) (*http.Response, error) {
		mu.Lock()
		defer mu.Unlock()
		if writes(req, "/") {
			if time.Since(last[req.URL.Path]) < time.Second {
				return refuse(req, http.StatusTooManyRequests, "TooManyRequests")
			}
			last[req.URL.Path] = time.Now()
		}
		return server.RoundTrip(req)
	}, func(t *testing.T, l *cas.Locker, fence *s3.Fence) {
		token := testlock.Try(t, l, "a").Token()
		require.NoError(t, fence.Admit(t.Context(), "a", token))
		require.NoError(t, fence.Put(t.Context(), "a", token, []byte("new")))
		require.NoError(t, fence.Prune(t.Context(), "a", token))
		require.Equal(t, "new", value(t, fence))

		findings, err := l.Check(t.Context())
		require.NoError(t, err)
		for _, f := range findings {
			require.Equal(t, fencelock.LevelOK, f.Level, f)
		}
	})
}

func TestRetryAfterIsObeyed(t *testing.T) {
	for _, part := range []string{"checks/", "locks/", "fences/"} {
		var mu sync.Mutex
		var refused []time.Time
		inBubble(t, func(req *http.Request, server http.RoundTripper) (*http.Response, error) {
			if !writes(req, part) {
				return server.RoundTrip(req)
			}
			mu.Lock()
			defer mu.Unlock()
			if strings.Contains(req.Header.Get("Amz-Sdk-Request"), "attempt=1") { // the others are the SDK's
				refused = append(refused, time.Now())
			}
			resp, err := refuse(req, http.StatusTooManyRequests, "TooManyRequests")
			resp.Header.Set("Retry-After", "5")
			return resp, err
		}, func(t *testing.T, l *cas.Locker, fence *s3.Fence) {
			err := fence.Admit(t.Context(), "a", 1)
			if part == "locks/" {
				_, err = l.Acquire(t.Context(), "a", fencelock.Wait(time.Minute))
			}
			require.ErrorIs(t, err, cas.ErrThrottled, part)
			require.Greater(t, len(refused), 3, part)
			for i := 1; i < len(refused); i++ {
				require.GreaterOrEqual(t, refused[i].Sub(refused[i-1]), 5*time.Second, part)
			}
		})
	}
}

func TestCheckDoesNotVouchForConditionsIfNoRaceHadAWinner(t *testing.T) {
	var reads atomic.Int64 // the second after the probe of a missing object begins the first race
	reads.Store(-100)
	inBubble(t, func(req *http.Request, server http.RoundTripper) (*http.Response, error) {
		switch {
		case writes(req, "checks/missing-"):
			reads.Store(0)
		case req.Method == http.MethodGet && strings.Contains(req.URL.Path, "checks/"):
			reads.Add(1)
		case reads.Load() >= 2 && writes(req, "checks/") && req.Header.Get("If-Match") != "":
			return refuse(req, http.StatusTooManyRequests, "TooManyRequests")
		}
		return server.RoundTrip(req)
	}, func(t *testing.T, l *cas.Locker, _ *s3.Fence) {
		testlock.Try(t, l, "a") // so the trial need not test the conditions once more
		reads.Store(-100)
		findings, err := l.Check(t.Context())
		require.NoError(t, err)
		require.Contains(t, fmt.Sprint(findings), "unknown conditions: no race")
	})
}
