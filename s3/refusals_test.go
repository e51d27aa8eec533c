package s3_test

import (
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/cas"
	"github.com/fencelock/fencelock/internal/test/testlock"
)

// denies refuses the requests with this method whose URL contains part.
func denies(method, part string) interceptor {
	return func(req *http.Request, server http.RoundTripper) (*http.Response, error) {
		if req.Method == method && strings.Contains(req.URL.String(), part) {
			return refuse(req, http.StatusForbidden, "AccessDenied")
		}
		return server.RoundTrip(req)
	}
}

func TestFenceReportsAMissingPermission(t *testing.T) {
	t.Parallel()
	ctx, b := t.Context(), fakeBucket(t)
	f := b.fence(nil)
	for _, text := range []string{"first", "second"} {
		require.NoError(t, f.Upload(ctx, "a", 1, b.uploads(text)))
	}
	_, getErr := b.fence(denies("GET", "/uploads/")).Get(ctx, "a")
	for _, c := range []struct {
		operation string
		err       error
	}{
		{"GetObject", getErr},
		{"GetObject", b.fence(denies("GET", "/head")).Admit(ctx, "a", 2)},
		{"GetObject", b.fence(denies("GET", "/check")).Admit(ctx, "a", 2)},
		{"PutObject", b.fence(denies("PUT", "/check")).Admit(ctx, "a", 2)},
		{"PutObject", b.fence(denies("PUT", "/head")).Put(ctx, "a", 2, nil)},
		{"PutObject", b.fence(denies("PUT", "/head")).Upload(ctx, "a", 2, b.uploads("third"))},
		{"ListObjectsV2", b.fence(denies("GET", "list-type")).Prune(ctx, "a", 1)},
		{"DeleteObject", b.fence(denies("DELETE", "/uploads/")).Prune(ctx, "a", 1)},
	} {
		require.ErrorIs(t, c.err, cas.ErrDenied, c.operation)
		require.ErrorContains(t, c.err, c.operation)
	}
	require.Equal(t, "second", value(t, f))
	require.Len(t, b.keys(uploadsOfA), 2)
	require.NoError(t, f.Prune(ctx, "a", 1))
	require.Len(t, b.keys(uploadsOfA), 1)
}

func TestFullServerGrantsNothingAndLosesNothing(t *testing.T) {
	t.Parallel()
	for status, code := range map[int]string{500: "InternalError", 507: "XMinioStorageFull"} {
		ctx, b := testlock.Long(t), fakeBucket(t)
		var full atomic.Bool
		fills := func(req *http.Request, server http.RoundTripper) (*http.Response, error) {
			if full.Load() && writes(req, "/") {
				return refuse(req, status, code)
			}
			return server.RoundTrip(req)
		}
		l, f := b.open(fills, fencelock.TTL(time.Hour)), b.fence(fills)
		held := testlock.Acquire(t, l, b.known("held"))
		require.NoError(t, f.Put(ctx, "a", 1, []byte("old")))

		full.Store(true)
		for _, name := range []string{"new", b.known("free")} {
			_, err := l.Acquire(ctx, name)
			require.ErrorContains(t, err, code)
			require.NotErrorIs(t, err, fencelock.ErrHeld)
		}
		require.ErrorContains(t, f.Admit(ctx, "a", 2), code)
		require.ErrorContains(t, f.Put(ctx, "a", 1, []byte("new")), code)
		require.ErrorContains(t, f.Upload(ctx, "a", 1, b.uploads("new")), code)
		require.Equal(t, "old", value(t, f))

		full.Store(false)
		testlock.Release(t, held)
		testlock.Cycle(t, l, "free")
	}
}
