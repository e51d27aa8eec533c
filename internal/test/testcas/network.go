// Package testcas tests the Lockers of package cas, on any store, with requests that are lost,
// repeated and late.
package testcas

import (
	"bytes"
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fencelock/fencelock/internal/backoff"
)

// ErrNetwork is the error of a request that a Network has disturbed.
var ErrNetwork = errors.New("testcas: the connection broke")

// Network disturbs the requests of one process at random, while Torture runs.
type Network struct {
	faulty, down atomic.Bool
	longest      time.Duration // of delays
	late         sync.WaitGroup

	lost, repeated, delayed atomic.Int64
}

// Send makes one request through n. It calls send never, once or twice, perhaps after it has
// returned.
func Send[T any](ctx context.Context, n *Network, send func(context.Context) (T, error)) (T, error) {
	var none T
	if n.down.Load() {
		return none, ErrNetwork
	}
	if !n.faulty.Load() {
		return send(ctx)
	}
	switch rand.N(25) {
	case 0: // the request is lost
		n.lost.Add(1)
		return none, ErrNetwork
	case 1: // the reply is lost
		n.lost.Add(1)
		_, _ = send(ctx)
		return none, ErrNetwork
	case 2, 3: // the reply is lost, and the client repeats the request
		n.repeated.Add(1)
		_, _ = send(ctx)
		_ = backoff.Sleep(ctx, rand.N(n.longest/50))
	case 4: // the request arrives after the client has given up
		n.delayed.Add(1)
		n.late.Go(func() {
			time.Sleep(rand.N(n.longest) >> rand.N(8))
			detached, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
			defer cancel()
			_, _ = send(detached)
		})
		return none, ErrNetwork
	case 5: // the reply is slow
		reply, err := send(ctx)
		if ended := backoff.Sleep(ctx, rand.N(n.longest)>>rand.N(8)); ended != nil {
			return none, ended
		}
		return reply, err
	}
	return send(ctx)
}

// RoundTripper is a function that serves as an http.RoundTripper.
type RoundTripper func(*http.Request) (*http.Response, error)

// RoundTrip calls f.
func (f RoundTripper) RoundTrip(req *http.Request) (*http.Response, error) { return f(req) }

// Transport sends HTTP requests through n. Watches of Kubernetes pass undisturbed.
func (n *Network) Transport(next http.RoundTripper) http.RoundTripper {
	return RoundTripper(func(req *http.Request) (*http.Response, error) {
		if req.URL.Query().Has("watch") {
			return next.RoundTrip(req)
		}
		body, err := readAll(req.Body)
		if err != nil {
			return nil, err
		}
		original := req.Clone(req.Context()) // the caller may reuse req before a late send
		return Send(req.Context(), n, func(ctx context.Context) (*http.Response, error) {
			return roundTrip(next, original.Clone(ctx), body)
		})
	})
}

// roundTrip returns a response that holds no connection, so that it may be dropped.
func roundTrip(next http.RoundTripper, req *http.Request, body []byte) (*http.Response, error) {
	if req.Body = nil; len(body) > 0 {
		req.Body = io.NopCloser(bytes.NewReader(body))
	}
	resp, err := next.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	reply, err := readAll(resp.Body)
	if err != nil {
		return nil, err
	}
	resp.Body = io.NopCloser(bytes.NewReader(reply))
	return resp, nil
}

func readAll(body io.ReadCloser) ([]byte, error) {
	if body == nil {
		return nil, nil
	}
	defer body.Close()
	return io.ReadAll(body)
}
