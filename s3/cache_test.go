package s3_test

import (
	"bufio"
	"bytes"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
)

// cache keeps each successful reply to a GET that does not forbid it. As in nginx, a write does not
// invalidate an entry, and the client's headers do not bypass it.
type cache struct {
	server  http.RoundTripper
	replies sync.Map // by URL, the bytes of the reply
}

func (c *cache) RoundTrip(req *http.Request) (*http.Response, error) {
	if req.Method != http.MethodGet {
		return c.server.RoundTrip(req)
	}
	if reply, ok := c.replies.Load(req.URL.String()); ok {
		return http.ReadResponse(bufio.NewReader(bytes.NewReader(reply.([]byte))), req)
	}
	resp, err := c.server.RoundTrip(req)
	if err != nil || resp.StatusCode != http.StatusOK ||
		strings.Contains(resp.Header.Get("Cache-Control"), "no-store") {
		return resp, err
	}
	reply, err := httputil.DumpResponse(resp, true)
	if err != nil {
		return nil, err
	}
	c.replies.Store(req.URL.String(), reply)
	return resp, nil
}

// behindCache returns the same bucket at the address of a caching proxy.
func (b bucket) behindCache() bucket {
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: b.addr})
	proxy.Transport = &cache{server: newTransport(b.t)}
	server := httptest.NewServer(proxy)
	b.t.Cleanup(server.Close)
	b.addr = server.Listener.Addr().String()
	return b
}

func TestAHolderReadsItsOwnWriteThroughACachingProxy(t *testing.T) {
	onEachServer(t, func(t *testing.T, b bucket) {
		fence := b.behindCache().fence(nil)
		for _, text := range []string{"first", "second", "third"} {
			require.NoError(t, fence.Put(t.Context(), "a", 1, []byte(text)))
			require.Equal(t, text, value(t, fence))
		}
	})
}

func TestACachingProxyDoesNotHideALaterToken(t *testing.T) {
	onEachServer(t, func(t *testing.T, b bucket) {
		fence := b.behindCache().fence(nil)
		require.NoError(t, fence.Admit(t.Context(), "a", 1))
		require.NoError(t, fence.Admit(t.Context(), "a", 1)) // this reads the head
		require.NoError(t, b.fence(nil).Admit(t.Context(), "a", 2))
		require.ErrorIs(t, fence.Admit(t.Context(), "a", 1), fencelock.ErrStale)
	})
}

func TestACachingProxyDoesNotHideARelease(t *testing.T) {
	onEachServer(t, func(t *testing.T, b bucket) {
		lock := testlock.Acquire(t, b.open(nil), b.known("a"), fencelock.TTL(time.Hour))
		other := b.behindCache().open(nil)
		_, err := other.TryAcquire(t.Context(), "a")
		require.ErrorIs(t, err, fencelock.ErrHeld)
		testlock.Release(t, lock)
		_, err = other.TryAcquire(t.Context(), "a")
		require.NoError(t, err)
	})
}
