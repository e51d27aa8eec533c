// Package fenced sends a fencing token to the service that writes the data, in a header of the HTTP request. It is small, so
// you can copy it.
//
// The client puts the token of its lock into the ctx of its requests:
//
//	err := fencelock.WithLock(ctx, locker, "account/7", func(ctx context.Context, token fencelock.Token) error {
//		req, err := http.NewRequestWithContext(fenced.With(ctx, token), "PUT", url, body)
//		...
//		resp, err := client.Do(req) // whose Transport is a fenced.Transport
//
// The service requires a token, and compares it when it writes:
//
//	mux.Handle("PUT /accounts/{id}", fenced.Require(put))
//	...
//	token, _ := fenced.From(r.Context())
//	UPDATE … SET …, fence_token = $token WHERE id = $id AND fence_token <= $token
//
// It is not enough to compare the token before the handler writes, because the process could be paused between the two.
//
// If a write depends on a read, the client sends its token with the read, too. The service stores
// that token and commits before it reads, even if the account is missing. Otherwise the previous
// holder could still write between the two requests, and its update would be lost.
//
//	mux.Handle("GET /accounts/{id}", fenced.Optional(get))
package fenced

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"

	"github.com/fencelock/fencelock"
)

// Header is the header of a request that has a token.
const Header = "Fencing-Token"

// staleHeader marks the answer to a stale token. The status 412 alone can also mean that another
// precondition has failed, such as If-Match.
const staleHeader = "Fencing-Token-Stale"

type key struct{}

// With returns a ctx with the token.
func With(ctx context.Context, t fencelock.Token) context.Context {
	return context.WithValue(ctx, key{}, t)
}

// From returns the token in a ctx.
func From(ctx context.Context) (t fencelock.Token, ok bool) {
	t, ok = ctx.Value(key{}).(fencelock.Token)
	return t, ok
}

// Transport is an http.RoundTripper that sends the token in the ctx of a request, and
// turns the answer of [Fail] to a stale token into an error that matches
// fencelock.ErrStale.
type Transport struct{ Base http.RoundTripper }

// RoundTrip implements http.RoundTripper.
func (t Transport) RoundTrip(r *http.Request) (*http.Response, error) {
	base := t.Base
	if base == nil {
		base = http.DefaultTransport
	}
	token, ok := From(r.Context())
	if !ok {
		return base.RoundTrip(r)
	}
	r = r.Clone(r.Context())
	r.Header.Set(Header, token.String())
	r.Header.Add("Cache-Control", "no-cache") // a cache cannot admit the token
	resp, err := base.RoundTrip(r)
	if err == nil && resp.StatusCode == http.StatusPreconditionFailed && resp.Header.Get(staleHeader) != "" {
		_ = resp.Body.Close()
		return nil, fmt.Errorf("%s %s: token %d: %w", r.Method, r.URL.Path, token, fencelock.ErrStale)
	}
	return resp, err
}

// Require passes requests on that have a token, with it in their ctx, and answers
// others with 428 (Precondition Required).
func Require(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Cache-Control", "no-store")
		n, err := strconv.ParseInt(r.Header.Get(Header), 10, 64)
		if err != nil || n < 1 {
			http.Error(w, "the header "+Header+" is missing or not valid; send the token of your lock", http.StatusPreconditionRequired)
			return
		}
		next.ServeHTTP(w, r.WithContext(With(r.Context(), fencelock.Token(n))))
	})
}

// Optional is like Require, but also passes requests on that lack the header. Use it for reads that
// are open to clients without a lock. A cache may reuse an answer only for such clients.
func Optional(next http.Handler) http.Handler {
	withToken := Require(next)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Add("Vary", Header)
		if len(r.Header.Values(Header)) == 0 {
			next.ServeHTTP(w, r)
			return
		}
		withToken.ServeHTTP(w, r)
	})
}

// Fail answers with what an error of the store means: 412 (Precondition Failed) for
// a stale token, else 500.
func Fail(w http.ResponseWriter, err error) {
	if errors.Is(err, fencelock.ErrStale) {
		w.Header().Set(staleHeader, "true")
		http.Error(w, "the token is stale, because a later holder of the lock has already read or written", http.StatusPreconditionFailed)
		return
	}
	http.Error(w, "the server could not process the request", http.StatusInternalServerError)
}
