package s3_test

import (
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/cas"
	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/test/testcas"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/s3"
)

// methods records the methods of the requests that a client sends.
type methods struct {
	mu   sync.Mutex
	sent []string
}

func (m *methods) record(req *http.Request, server http.RoundTripper) (*http.Response, error) {
	m.mu.Lock()
	m.sent = append(m.sent, req.Method)
	m.mu.Unlock()
	return server.RoundTrip(req)
}

// take returns those since its last call.
func (m *methods) take() string {
	m.mu.Lock()
	defer m.mu.Unlock()
	sent := strings.Join(m.sent, " ")
	m.sent = nil
	return sent
}

// losesReplies lets each write to a key that contains part succeed, calls between, and reports an
// error. The SDK then repeats the write.
func losesReplies(part string, between func()) interceptor {
	return func(req *http.Request, server http.RoundTripper) (*http.Response, error) {
		resp, err := server.RoundTrip(req)
		if err != nil || !writes(req, part) || resp.StatusCode != http.StatusOK {
			return resp, err
		}
		resp.Body.Close()
		between()
		return refuse(req, http.StatusInternalServerError, "InternalError")
	}
}

func TestRequestsOfALock(t *testing.T) {
	t.Parallel()
	b := fakeBucket(t)
	var requests methods
	afterRenewal := make(chan string, 100)
	l := b.open(requests.record, fencelock.Observe(func(_ context.Context, e fencelock.Event) {
		if e.Kind == fencelock.EventRenew {
			afterRenewal <- requests.take()
		}
	}))
	testlock.Cycle(t, l, b.known("a"))
	require.Equal(t, "GET PUT PUT PUT PUT GET PUT PUT PUT", requests.take(), "with the check")
	testlock.Cycle(t, l, "a")
	require.Equal(t, "GET PUT PUT", requests.take())
	require.Regexp(t, "^fencelock/checks/.. fencelock/locks/a$", strings.Join(b.keys(""), " "))
	testlock.Cycle(t, l, "new")
	require.Regexp(t, "^GET PUT (GET ){1,3}PUT PUT$", requests.take(), "it is read again until it is old enough")

	lease.RenewNow(testlock.Acquire(t, l, "a", fencelock.TTL(time.Hour)))
	require.Equal(t, "GET PUT PUT", <-afterRenewal)
}

func TestWritesThatTheSDKRepeatsSucceed(t *testing.T) {
	onEachServer(t, func(t *testing.T, b bucket) {
		l := b.open(losesReplies("/", func() {}))
		first := testlock.Try(t, l, b.known("a"))
		testlock.Release(t, first)
		require.Greater(t, testlock.Try(t, b.open(nil), "a").Token(), first.Token())
	})
}

func TestSingleTryFollowsACrashedHolder(t *testing.T) {
	onEachServer(t, func(t *testing.T, b bucket) {
		var crashed atomic.Bool
		lock := testlock.Acquire(t, b.open(func(req *http.Request, server http.RoundTripper) (*http.Response, error) {
			if crashed.Load() {
				return refuse(req, http.StatusForbidden, "AccessDenied")
			}
			return server.RoundTrip(req)
		}), b.known("a"), fencelock.TTL(3*time.Second))
		crashed.Store(true)
		for ctx := testlock.Long(t); ; time.Sleep(200 * time.Millisecond) {
			if _, err := b.open(nil).TryAcquire(ctx, "a"); !errors.Is(err, fencelock.ErrHeld) {
				require.NoError(t, err)
				require.ErrorIs(t, lock.Err(), fencelock.ErrLost)
				return
			}
		}
	})
}

func TestServerThatIgnoresAConditionIsRefused(t *testing.T) {
	t.Parallel()
	for accepted, ignore := range map[string]func(*http.Request){
		"If-None-Match on an object that exists": func(req *http.Request) { req.Header.Del("If-None-Match") },
		"If-Match with a wrong ETag":             func(req *http.Request) { req.Header.Del("If-Match") },
	} {
		b := fakeBucket(t)
		var requests methods
		careless := func(req *http.Request, server http.RoundTripper) (*http.Response, error) {
			ignore(req)
			return requests.record(req, server)
		}
		fence := b.fence(careless)
		require.ErrorContains(t, fence.Put(t.Context(), "a", 1, nil), "it has accepted "+accepted)
		requests.take()
		require.ErrorContains(t, fence.Admit(t.Context(), "a", 1), "ignores the conditions")
		require.Equal(t, "GET", requests.take(), "the verdict is remembered")
		_, err := b.open(careless).Acquire(testlock.Long(t), "a")
		require.ErrorContains(t, err, "it has accepted "+accepted)
		require.Empty(t, append(b.keys(dir+"locks/"), b.keys(dir+"fences/")...))
	}
}

func TestServerThatIgnoresOnlyIfMatchOnAMissingObjectIsRefusedForThat(t *testing.T) {
	t.Parallel()
	b := fakeBucket(t)
	careless := func(next interceptor) interceptor {
		return func(req *http.Request, server http.RoundTripper) (*http.Response, error) {
			if writes(req, "/missing-") {
				req.Header.Del("If-Match")
			}
			return next(req, server)
		}
	}
	var requests methods
	fence := b.fence(careless(requests.record))
	err := fence.Admit(t.Context(), "a", 1)
	require.ErrorIs(t, err, cas.ErrDenied)
	require.Regexp(t, "ignores If-Match on a missing object.*MinIO.*2025-09-06", err.Error())
	require.Regexp(t, "^fencelock/checks/..$", strings.Join(b.keys(""), " "))
	requests.take()
	require.Error(t, fence.Admit(t.Context(), "a", 1))
	require.Equal(t, "GET", requests.take(), "the verdict is remembered")

	err = b.fence(careless(denies("DELETE", "/"))).Admit(t.Context(), "a", 1)
	require.ErrorContains(t, err, b.keys(dir + "checks/missing-")[0], "it names what it could not delete")
}

func TestServerThatRefusesTrueConditionsIsReported(t *testing.T) {
	t.Parallel()
	for _, refused := range []string{"If-Match", "Content-Type"} { // every write has the latter
		b := fakeBucket(t)
		obstinate := func(req *http.Request, server http.RoundTripper) (*http.Response, error) {
			if writes(req, "/") && req.Header.Get(refused) != "" {
				return refuse(req, http.StatusPreconditionFailed, "PreconditionFailed")
			}
			return server.RoundTrip(req)
		}
		require.ErrorContains(t, b.fence(obstinate).Admit(t.Context(), "a", 1), "condition is true")
		_, err := b.open(obstinate).Acquire(testlock.Long(t), b.known("a"))
		require.ErrorContains(t, err, "condition is true")
		require.ErrorIs(t, err, cas.ErrDenied)
	}
}

func TestCheckPassesWhileOthersChangeItsObject(t *testing.T) {
	t.Parallel()
	b, others := fakeBucket(t), ""
	require.NoError(t, b.fence(func(req *http.Request, server http.RoundTripper) (*http.Response, error) {
		if writes(req, "check") && !writes(req, "/missing-") {
			others += "x"
			require.NoError(t, b.uploads(others)(t.Context(), strings.TrimPrefix(req.URL.Path, "/"+b.name+"/")))
		}
		return server.RoundTrip(req)
	}).Admit(t.Context(), "a", 1))
}

func TestManyCheckAtOnce(t *testing.T) {
	onEachServer(t, func(t *testing.T, b bucket) {
		var running sync.WaitGroup
		for name := range strings.SplitSeq("abcdefghijklmnopqrstuvwxyz", "") {
			fence := b.fence(nil)
			running.Go(func() { assert.NoError(t, fence.Admit(t.Context(), name, 1)) })
		}
		running.Wait()
	})
}

func TestRaceDoesNotPassTheCheck(t *testing.T) {
	t.Parallel()
	var requests atomic.Int64
	err := fakeBucket(t).fence(func(req *http.Request, server http.RoundTripper) (*http.Response, error) {
		if writes(req, "check") && requests.Add(1)%2 == 1 {
			return refuse(req, http.StatusConflict, "ConditionalRequestConflict")
		}
		req.Header.Del("If-None-Match")
		return server.RoundTrip(req)
	}).Admit(t.Context(), "a", 1)
	require.ErrorContains(t, err, "ignores the conditions")
}

// refusesWrites answers the first n writes to keys that contain part with an error.
func refusesWrites(n int64, part string, status int, code string) interceptor {
	var seen atomic.Int64
	return func(req *http.Request, server http.RoundTripper) (*http.Response, error) {
		if writes(req, part) && seen.Add(1) <= n {
			return refuse(req, status, code)
		}
		return server.RoundTrip(req)
	}
}

func TestAcquireOutlastsConflictsAndThrottling(t *testing.T) {
	t.Parallel()
	for status, code := range map[int]string{409: "ConditionalRequestConflict", 404: "NoSuchKey", 503: "SlowDown", 429: "TooManyRequests"} {
		inBubble(t, refusesWrites(4, "locks/", status, code), func(t *testing.T, l *cas.Locker, _ *s3.Fence) { testlock.Cycle(t, l, "a") })
	}
	fence := fakeBucket(t).fence(refusesWrites(3, "check", 500, "InternalError"))
	require.ErrorContains(t, fence.Admit(t.Context(), "a", 1), "InternalError")
	require.NoError(t, fence.Admit(t.Context(), "a", 1), "a check without a verdict is repeated")
}

func TestMissingPermissionOrBucketIsReported(t *testing.T) {
	t.Parallel()
	b := fakeBucket(t)
	long := fencelock.TTL(time.Hour) // Close would not return if the undo were repeated
	_, err := b.open(refusesWrites(1000, "/", 403, "AccessDenied"), long).Acquire(testlock.Long(t), b.known("a"))
	require.ErrorIs(t, err, cas.ErrDenied)
	require.ErrorContains(t, err, "PutObject")

	_, err = b.open(func(req *http.Request, _ http.RoundTripper) (*http.Response, error) {
		return refuse(req, http.StatusForbidden, "AccessDenied")
	}).Acquire(testlock.Long(t), "a")
	require.ErrorContains(t, err, "s3:ListBucket")

	b.name = "missing"
	_, err = b.open(nil).Acquire(testlock.Long(t), "a")
	require.ErrorContains(t, err, "NoSuchBucket")
	require.ErrorContains(t, b.fence(nil).Admit(t.Context(), "a", 1), "s3://missing/fencelock/fences/a/head")
}

func TestReplyWithoutETagIsNotAMissingObject(t *testing.T) {
	t.Parallel()
	_, err := fakeBucket(t).fence(func(req *http.Request, _ http.RoundTripper) (*http.Response, error) {
		return &http.Response{StatusCode: http.StatusOK, Header: http.Header{}, Body: io.NopCloser(strings.NewReader("{}")), Request: req}, nil
	}).Get(t.Context(), "a")
	require.ErrorContains(t, err, "no ETag")
}

func TestObjectsOfOthersAreLeftAlone(t *testing.T) {
	t.Parallel()
	b := fakeBucket(t)
	const lock, head = dir + "locks/a", dir + "fences/a/head"
	for _, text := range []string{"", "{}", `{"fencelock":2,"token":1}`, strings.Repeat("x", 1<<20)} {
		require.NoError(t, errors.Join(b.uploads(text)(t.Context(), lock), b.uploads(text)(t.Context(), head)))
		_, err := b.open(nil).Acquire(testlock.Long(t), "a")
		require.ErrorContains(t, err, "damaged")
		require.ErrorContains(t, b.fence(nil).Put(t.Context(), "a", 5, nil), "damaged")
		require.Equal(t, []string{text, text}, []string{b.read(lock), b.read(head)})
	}
}

func TestAnyNameWorks(t *testing.T) {
	onEachServer(t, func(t *testing.T, b bucket) {
		l, fence := b.open(nil), b.fence(nil)
		var running sync.WaitGroup
		for _, name := range []string{"a", "A", "a/head", "../check", "\xff\x00", strings.Repeat("x", 253), strings.Repeat("x", 8<<10)} {
			running.Go(func() {
				_, err := l.TryAcquire(testlock.Long(t), name)
				assert.NoError(t, err)
				assert.NoError(t, fence.Put(t.Context(), name, 1, nil))
			})
		}
		running.Wait()
		require.Len(t, b.keys(dir+"fences/"), 7)
		_, err := l.Acquire(t.Context(), "b", fencelock.Shared())
		require.ErrorIs(t, err, errors.ErrUnsupported)
	})
}

func TestConstructorsCheckTheirArguments(t *testing.T) {
	t.Parallel()
	b := fakeBucket(t)
	_, err := s3.New(nil, b.name, dir)
	require.ErrorContains(t, err, "client is nil")
	for _, bad := range []string{"", "s3://bucket", "bucket/dir"} {
		_, err = s3.New(b.admin, bad, dir)
		require.ErrorContains(t, err, "not the name of a bucket")
	}
	for _, bad := range []string{"/", "/a", ".", "a//b", "a/../b", "\xff", strings.Repeat("x", 513)} {
		_, err = s3.NewFence(b.admin, b.name, bad)
		require.ErrorContains(t, err, "clean relative path")
	}
	for _, good := range []string{"", "x/y", "x/y/"} {
		fence, nerr := s3.NewFence(b.admin, b.name, good)
		require.NoError(t, nerr)
		require.NoError(t, fence.Admit(t.Context(), "a", 1))
	}
	require.Regexp(t, "^checks/.. fences/a/head (x/y/checks/.. )+x/y/fences/a/head$", strings.Join(b.keys(""), " "))
}

func TestTheLockOfAHolderThatIsCutOffExpires(t *testing.T) {
	t.Parallel()
	b := fakeBucket(t)
	testcas.LockExpires(t, b.known("a"), func(i testcas.Interceptor) fencelock.Locker { return b.open(i) })
}
