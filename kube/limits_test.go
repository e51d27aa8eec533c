package kube_test

import (
	"errors"
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/test/testargs"
	"github.com/fencelock/fencelock/internal/test/testcas"
	"github.com/fencelock/fencelock/kube"
)

func TestHugeInputIsNeitherSentNorRepeated(t *testing.T) {
	const host = "https://127.0.0.1"
	client := &http.Client{Transport: testcas.RoundTripper(func(*http.Request) (*http.Response, error) {
		t.Error("a request was sent")
		return nil, errors.New("there is no server")
	})}
	fence, err := kube.NewFence(client, host, "/api/v1/namespaces/shop/configmaps")
	require.NoError(t, err)
	testargs.RequireValidName(t, func(name string) error { return fence.Admit(t.Context(), name, 1) })

	huge := strings.Repeat("x", 1<<20)
	_, namespaceErr := kube.New(client, host, huge)
	_, pathErr := kube.NewFence(client, host, huge)
	for _, err := range []error{namespaceErr, pathErr} {
		require.Error(t, err)
		require.Less(t, len(err.Error()), 1000)
	}
}
