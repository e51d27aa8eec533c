package testrepo

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

// Git for Windows gives the files in a user's vendor folder CRLF line ends, and embed keeps them.
// Go files need no such test, because the compiler drops CR from raw strings.
func TestTheBackendsWorkIfEmbeddedFilesHaveCRLF(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	const tests = "internal/test/testrepo/testdata/embedded_test.go"
	packages, tree := list(t), t.TempDir()
	copyFiles(t, tree, ".", "\n", "go.mod", "go.sum", "mysql/testdata/format1.sql", tests)
	var embedding []string
	for _, p := range packages {
		if p.within() == "" {
			continue
		}
		copyFiles(t, tree, p.within(), "\n", p.GoFiles...)
		copyFiles(t, tree, p.within(), "\r\n", p.EmbedFiles...)
		if len(p.EmbedFiles) > 0 {
			embedding = append(embedding, p.within())
		}
	}
	require.ElementsMatch(t, []string{
		"redis", "redlock", "pg", "mysql",
		"internal/pgstore", "internal/redismigrate", "internal/redisnode", "internal/test/testserver",
	}, embedding, "%s must use each package that embeds a file", tests)

	test := exec.CommandContext(t.Context(), "go", "test", "-v", "-vet=off", "-count=1", tests)
	test.Dir = tree
	output, err := test.CombinedOutput()
	require.NoError(t, err, "%s", output)
	if bytes.Contains(output, []byte("--- SKIP")) {
		t.Skipf("a server is missing:\n%s", output)
	}
}

// copyFiles copies files of dir to the same place below tree, with these line ends.
func copyFiles(t *testing.T, tree, dir, lineEnd string, names ...string) {
	t.Helper()
	for _, name := range names {
		text, err := os.ReadFile(filepath.Join(dir, name))
		require.NoError(t, err)
		text = bytes.ReplaceAll(text, []byte("\n"), []byte(lineEnd))
		path := filepath.Join(tree, dir, name)
		require.NoError(t, os.MkdirAll(filepath.Dir(path), 0o700))
		require.NoError(t, os.WriteFile(path, text, 0o600))
	}
}
