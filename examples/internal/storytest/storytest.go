// Package storytest lets a test of an example run the program itself, built as a
// user's go run builds it.
package storytest

import (
	"bytes"
	"encoding/json"
	"errors"
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"runtime/debug"
	"slices"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/fencelock/fencelock/internal/test/testshort"
)

var programs struct {
	sync.Mutex
	dir  string
	self string // the test binary, if it can act as the program
}

// programName is the name of the file that Build returns, before the tag.
const programName = "program"

// MainOf is like Main, but lets the test binary act as the program, which saves building it. That
// does not apply under the race detector, which would slow the program down too much for its TTLs.
func MainOf(m *testing.M, main func()) {
	self, err := os.Executable()
	if filepath.Base(os.Args[0]) == programName || os.Getenv(programEnv) != "" {
		_ = os.Setenv(programEnv, "1") // for the copies of itself that the program starts
		main()
		os.Exit(0)
	}
	info, ok := debug.ReadBuildInfo()
	if err == nil && ok && !slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"}) {
		programs.self = self
	}
	Main(m)
}

const programEnv = "FENCELOCK_TEST_PROGRAM"

// Main is the body of TestMain: it runs the tests, removes what Build has made,
// and fails if a goroutine is left.
func Main(m *testing.M) {
	// The stories mostly wait, so more of them run at once than there are cores. -parallel overrides it.
	if err := flag.Set("test.parallel", "4"); err != nil {
		panic(err)
	}
	testshort.ByDefault()
	goleak.VerifyTestMain(m, goleak.Cleanup(func(code int) {
		os.RemoveAll(programs.dir)
		os.Exit(code)
	}))
}

// Build builds the command in the test's directory, once for each tag, and
// returns the path of the program.
func Build(t *testing.T, tag string) string {
	t.Helper()
	programs.Lock()
	defer programs.Unlock()
	if programs.dir == "" {
		dir, err := os.MkdirTemp("", "fencelock-examples-")
		require.NoError(t, err)
		programs.dir = dir
	}
	path := filepath.Join(programs.dir, programName+tag)
	if _, err := os.Stat(path); err == nil {
		return path
	}
	if tag == "" && programs.self != "" {
		require.NoError(t, os.Symlink(programs.self, path))
		return path
	}
	out, err := exec.Command("go", "build", "-tags", tag, "-o", path, ".").CombinedOutput()
	require.NoError(t, err, "%s", out)
	return path
}

// Tell runs a program with -json and returns its rows and its exit status.
func Tell[Row any](t *testing.T, program string, args ...string) (rows []Row, status int) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), program, append(args, "-json")...)
	var out, log bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &log
	err := cmd.Run()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		status = exit.ExitCode()
	} else {
		require.NoError(t, err)
	}
	t.Logf("\n%s%s", &log, &out)
	for lines := json.NewDecoder(&out); lines.More(); {
		var r Row
		require.NoError(t, lines.Decode(&r))
		rows = append(rows, r)
	}
	return rows, status
}
