// Package pagetest checks that a page shows a real failure of package jobtest.
package pagetest

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// Mistake replaces the text Right with Wrong in a file of the package under test.
type Mistake struct{ File, Right, Wrong string }

var (
	shownFailure   = regexp.MustCompile("(?s)```text\n(jobtest: .*?)```")
	printedFailure = regexp.MustCompile(`jobtest: .*\n( +[AB] .*\n)*`)
	indentation    = regexp.MustCompile(`(?m)^ +`)
)

// RequireFailure runs a test of the package in the working directory, with a mistake. The test must
// fail with the one message of jobtest that the page shows.
func RequireFailure(t *testing.T, page, test string, m Mistake) {
	t.Helper()
	if testing.Short() {
		t.Skip("long: make long-rest runs it")
	}
	shown := shownFailure.FindAllStringSubmatch(read(t, page), -1)
	require.Len(t, shown, 1, "the failures on %s", page)

	cmd := exec.CommandContext(t.Context(), "go", "test", "-overlay", overlay(t, m), "-run", "^"+test+"$")
	cmd.Env = append(os.Environ(), "TMPDIR="+t.TempDir()) // a failed test leaves the server's log there
	out, err := cmd.CombinedOutput()
	require.Error(t, err, "%s has passed with the mistake", test)
	printed := indentation.ReplaceAllString(printedFailure.FindString(string(out)), "")
	require.Equal(t, shown[0][1], printed, "%s", out)
}

// overlay returns a file that makes the go command compile the mistake.
func overlay(t *testing.T, m Mistake) string {
	t.Helper()
	right := read(t, m.File)
	require.Equal(t, 1, strings.Count(right, m.Right), "%s in %s", m.Right, m.File)
	wrong := write(t, m.File, strings.Replace(right, m.Right, m.Wrong, 1))
	config, err := json.Marshal(map[string]map[string]string{"Replace": {m.File: wrong}})
	require.NoError(t, err)
	return write(t, "overlay.json", string(config))
}

func read(t *testing.T, file string) string {
	t.Helper()
	text, err := os.ReadFile(file)
	require.NoError(t, err)
	return string(text)
}

func write(t *testing.T, name, text string) (path string) {
	t.Helper()
	path = filepath.Join(t.TempDir(), name)
	require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
	return path
}
