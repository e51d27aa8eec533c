package testrepo

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/testserver"
)

// These parts of make test-long repeat the short tests on other platforms, servers and clients.
var shortParts = []string{
	"long-lint", "other-redis", "other-pg", "other-mysql",
	"clients-redis-1", "clients-redis-2", "clients-rest", "test-release",
}

var (
	testCommand   = regexp.MustCompile(`\bgo (-C \S+ )?(test|run \S+/testrun)\b[^;&\n]*`)
	scriptCommand = regexp.MustCompile(`(scripts/test-[a-z-]+)([^;&\n]*)`)
	shellComment  = regexp.MustCompile(`(?m)(^|\s)#.*`)
	shortFlag     = regexp.MustCompile(`\s--?(test\.)?short\b(=\w+)?`)
	namingFlag    = regexp.MustCompile(`\s-(run|list)[ =]['"]?[^'"\s]`)
)

// A command that lacks -short=false still passes, so nothing else would show that it tests less.
func TestTheLongPartsRunTheLongTests(t *testing.T) {
	enterRoot(t)
	parts := strings.Fields(runMake(t, "print-long"))
	require.Subset(t, parts, shortParts)
	for _, part := range append(without(parts, shortParts...), "soak", "torture", "bench") {
		commands := testCommands(t, runMake(t, "--dry-run", part))
		assert.NotEmpty(t, commands, "make %s runs no tests", part)
		for _, command := range commands {
			assert.True(t, runsLongTests(command), "make %s needs -short=false in: %s", part, command)
		}
	}
}

func TestNoScriptOrWorkflowReliesOnTheShortDefault(t *testing.T) {
	enterRoot(t)
	for _, pattern := range []string{"scripts/*", ".ci/run", ".github/workflows/*"} {
		paths, err := filepath.Glob(pattern)
		require.NoError(t, err)
		require.NotEmpty(t, paths, pattern)
		for _, path := range paths {
			for _, command := range testCommand.FindAllString(readScript(t, path), -1) {
				assert.True(t, shortFlag.MatchString(command) || runsLongTests(command),
					"%s needs -short or -short=false in: %s", path, command)
			}
		}
	}
}

func runsLongTests(command string) bool {
	if flags := shortFlag.FindAllString(command, -1); len(flags) > 0 {
		return strings.HasSuffix(flags[len(flags)-1], "=false")
	}
	return namingFlag.MatchString(command)
}

// testCommands returns the commands that run tests in a recipe, and in the scripts that it calls.
func testCommands(t *testing.T, recipe string) []string {
	commands := testCommand.FindAllString(recipe, -1)
	for _, call := range scriptCommand.FindAllStringSubmatch(recipe, -1) {
		script := strings.ReplaceAll(readScript(t, call[1]), `"$@"`, call[2])
		commands = append(commands, testCommand.FindAllString(script, -1)...)
	}
	return commands
}

// readScript returns a file without its comments, and with each command on one line.
func readScript(t *testing.T, path string) string {
	text, err := os.ReadFile(path)
	require.NoError(t, err)
	return joinLines(shellComment.ReplaceAllString(string(text), "$1"))
}

func joinLines(script string) string { return strings.ReplaceAll(script, "\\\n", " ") }

func runMake(t *testing.T, args ...string) string {
	require.FileExists(t, "Makefile") // also tells the cache of go test that we depend on it
	cmd := exec.CommandContext(t.Context(), testserver.Binary(t, "install make", "make"), args...)
	// A make that runs this test must not pass its flags on.
	cmd.Env = slices.DeleteFunc(os.Environ(), func(variable string) bool {
		return strings.HasPrefix(variable, "MAKE") || strings.HasPrefix(variable, "TESTFLAGS=")
	})
	out, err := cmd.CombinedOutput()
	require.NoError(t, err, "%s", out)
	return joinLines(string(out))
}
