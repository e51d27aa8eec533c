package s3_test

import (
	"context"
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/cas"
	"github.com/fencelock/fencelock/internal/test/testargs"
	"github.com/fencelock/fencelock/s3"
)

func TestHugeInputIsNeitherSentNorRepeated(t *testing.T) {
	t.Parallel()
	ctx, b := t.Context(), fakeBucket(t)
	fence := b.fence(func(req *http.Request, server http.RoundTripper) (*http.Response, error) {
		t.Error("a request was sent")
		return server.RoundTrip(req)
	})
	upload := func(context.Context, string) error { return nil }
	testargs.RequireValidName(t, func(name string) error { return fence.Admit(ctx, name, 1) })
	testargs.RequireValidName(t, func(name string) error { return fence.Put(ctx, name, 1, nil) })
	testargs.RequireValidName(t, func(name string) error { return fence.Upload(ctx, name, 1, upload) })
	testargs.RequireValidName(t, func(name string) error { return fence.Prune(ctx, name, 1) })

	_, err := s3.New(b.admin, strings.Repeat("x/", 1<<20), dir)
	require.Error(t, err)
	require.Less(t, len(err.Error()), 1000)
}

func TestAStoredValueWithATooLongNameCanBeRead(t *testing.T) {
	t.Parallel()
	b, name := fakeBucket(t), strings.Repeat("x", 10_000)
	store := b.uploads(`{"fencelock":1,"token":1,"data":"b2xk"}`)
	require.NoError(t, store(t.Context(), dir+"fences/"+cas.SafeName(name)+"/head"))
	r, err := b.fence(nil).Get(t.Context(), name)
	require.NoError(t, err)
	require.Equal(t, "old", readAll(t, r))
}
