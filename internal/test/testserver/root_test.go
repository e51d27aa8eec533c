package testserver

import (
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestTheRootIsFoundFromANestedModule(t *testing.T) {
	want, err := filepath.Abs("../../..")
	require.NoError(t, err)
	got, err := rootAbove(filepath.Join(want, "examples", "prices"))
	require.NoError(t, err)
	require.Equal(t, want, got)

	_, err = rootAbove("/no/such/folder")
	require.ErrorContains(t, err, "-trimpath")
}
