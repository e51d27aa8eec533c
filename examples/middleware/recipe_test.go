package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/examples/internal/recipetest"
	"github.com/fencelock/fencelock/examples/middleware/fenced"
)

// documents is a client of a service whose documents are numbers.
type documents struct {
	url    string
	client *http.Client
}

// startDocuments starts the service. intercept sees each request before the service does.
func startDocuments(t *testing.T, intercept func(*http.Request)) documents {
	s, err := openService(filepath.Join(t.TempDir(), "documents.db"))
	require.NoError(t, err)
	t.Cleanup(func() { s.db.Close() })
	handler := s.handler()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		intercept(r)
		handler.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)
	return documents{server.URL + "/documents/", &http.Client{Transport: fenced.Transport{Base: server.Client().Transport}}}
}

func (d documents) send(ctx context.Context, method, id, body string) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, method, d.url+id, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	return d.client.Do(req)
}

func (d documents) get(ctx context.Context, id string) (n int64, err error) {
	resp, err := d.send(ctx, http.MethodGet, id, "")
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusNotFound {
		_, err = fmt.Fscan(resp.Body, &n)
	}
	return n, err
}

func (d documents) put(ctx context.Context, id string, n int64) error {
	resp, err := d.send(ctx, http.MethodPut, id, fmt.Sprint(n))
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusNoContent {
		return errors.New(resp.Status)
	}
	return nil
}

func (d documents) check(ctx context.Context) error {
	return recipetest.Recipe{
		Creates: true,
		Insert:  func(ctx context.Context, id string, n int64) error { return d.put(fenced.With(ctx, 1), id, n) },
		Select:  d.get,
		Steps: []recipetest.Step{
			func(h *recipetest.Holder) (err error) {
				h.Read, err = d.get(fenced.With(ctx, h.Token), h.ID)
				return err
			},
			func(h *recipetest.Holder) error { return d.put(fenced.With(ctx, h.Token), h.ID, h.Sum()) },
		},
	}.Check(ctx)
}

func TestTheServiceSurvivesAPausedHolder(t *testing.T) {
	require.NoError(t, startDocuments(t, func(*http.Request) {}).check(t.Context()))
}

func TestAServiceThatIgnoresTheTokenOfAReadLosesUpdates(t *testing.T) {
	err := startDocuments(t, func(r *http.Request) {
		if r.Method == http.MethodGet {
			r.Header.Del(fenced.Header)
		}
	}).check(t.Context())
	require.ErrorIs(t, err, recipetest.ErrLostUpdate)
	require.ErrorContains(t, err, "order ABAB, starting at 100")
	require.ErrorContains(t, err, "order ABAB, starting at 0")
}

func TestAnAdmissionCreatesNoDocument(t *testing.T) {
	ctx, d := t.Context(), startDocuments(t, func(*http.Request) {})
	status := func(ctx context.Context, method string) int {
		resp, err := d.send(ctx, method, "7", "")
		require.NoError(t, err)
		defer resp.Body.Close()
		return resp.StatusCode
	}
	require.Equal(t, http.StatusNotFound, status(fenced.With(ctx, 34), http.MethodGet))
	require.Equal(t, http.StatusNotFound, status(ctx, http.MethodGet))
	require.Equal(t, http.StatusNoContent, status(fenced.With(ctx, 34), http.MethodPut))
	require.Equal(t, http.StatusOK, status(ctx, http.MethodGet), "an empty document is not a missing one")
}

func TestAReadWithABadTokenIsRefused(t *testing.T) {
	ctx, d := t.Context(), startDocuments(t, func(*http.Request) {})
	require.NoError(t, d.put(fenced.With(ctx, 34), "7", 1))
	_, err := d.get(fenced.With(ctx, 33), "7")
	require.ErrorIs(t, err, fencelock.ErrStale)
	resp, err := d.send(fenced.With(ctx, 0), http.MethodGet, "7", "")
	require.NoError(t, err)
	defer resp.Body.Close()
	require.Equal(t, http.StatusPreconditionRequired, resp.StatusCode)
}

func TestNoCacheMayAnswerAReadWithAToken(t *testing.T) {
	requests := make(chan http.Header, 1)
	d := startDocuments(t, func(r *http.Request) { requests <- r.Header.Clone() })
	headers := func(ctx context.Context) (request, response http.Header) {
		resp, err := d.send(ctx, http.MethodGet, "7", "")
		require.NoError(t, err)
		defer resp.Body.Close()
		return <-requests, resp.Header
	}
	request, response := headers(fenced.With(t.Context(), 34))
	require.Equal(t, "no-cache", request.Get("Cache-Control"))
	require.Equal(t, "no-store", response.Get("Cache-Control"))
	_, response = headers(t.Context())
	require.Equal(t, fenced.Header, response.Get("Vary"))
}

func TestAFailedIfMatchIsNoStaleToken(t *testing.T) {
	server := httptest.NewServer(fenced.Require(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("ETag", `"2"`)
		http.ServeContent(w, r, "", time.Time{}, strings.NewReader("text"))
	})))
	defer server.Close()
	req, err := http.NewRequestWithContext(fenced.With(t.Context(), 34), http.MethodGet, server.URL, nil)
	require.NoError(t, err)
	req.Header.Set("If-Match", `"1"`)
	resp, err := fenced.Transport{Base: server.Client().Transport}.RoundTrip(req)
	require.NoError(t, err)
	defer resp.Body.Close()
	require.Equal(t, http.StatusPreconditionFailed, resp.StatusCode)
}
