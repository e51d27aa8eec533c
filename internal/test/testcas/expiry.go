package testcas

import (
	"errors"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
)

// Interceptor stands between a client and its server.
type Interceptor = func(req *http.Request, server http.RoundTripper) (*http.Response, error)

// LockExpires cuts the holder of name off from a real store, and expects the next Locker to get the
// lock. With -short, [Scope] leaves such cases of the conformance suite out.
func LockExpires(t *testing.T, name string, open func(Interceptor) fencelock.Locker) {
	var cutOff atomic.Bool
	defer cutOff.Store(false)
	holder := open(func(req *http.Request, server http.RoundTripper) (*http.Response, error) {
		if cutOff.Load() {
			return nil, errors.New("the holder is cut off")
		}
		return server.RoundTrip(req)
	})
	first := testlock.Acquire(t, holder, name, fencelock.TTL(3*time.Second))
	cutOff.Store(true)
	next := testlock.Acquire(t, open(nil), name)
	require.ErrorIs(t, first.Err(), fencelock.ErrLost)
	require.Greater(t, next.Token(), first.Token())
}
