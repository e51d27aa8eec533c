// Package testrepo tests the repository itself: its pages, its examples and its imports. These
// tests need a clone, because the module that users download lacks the nested modules.
package testrepo

import (
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/test/testshort"
)

func TestMain(m *testing.M) {
	testshort.ByDefault()
	m.Run()
}

var root, rootErr = filepath.Abs("../../..")

// enterRoot makes paths relative to the root of the repository. TestMain cannot do that: go test
// would miss which files the tests read, and repeat a cached pass after a page has changed.
func enterRoot(t *testing.T) {
	t.Helper()
	require.NoError(t, rootErr)
	t.Chdir(root)
}
