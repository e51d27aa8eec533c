//go:build unix

package main

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/test/testlock"
)

// desk is a directory in which shell scripts call the command, without any server.
type desk struct {
	t   *testing.T
	dir string
}

// newDesk returns a desk with the file f, whose content is "old".
func newDesk(t *testing.T) desk {
	d := desk{t, t.TempDir()}
	require.NoError(t, os.WriteFile(filepath.Join(d.dir, "f"), []byte("old"), 0o600))
	return d
}

// sh starts a script. $SELF is the command for those that cannot call the function fencelock.
func (d desk) sh(text string, env ...string) *command {
	self, err := os.Executable()
	require.NoError(d.t, err)
	env = append([]string{"SELF=" + self, "FENCELOCK_ON=", "FENCELOCK_TOKEN="}, env...)
	return execute(d.t, env, "/bin/sh", "-c", `cd "$0"; export `+mainEnv+`=1; fencelock() { "$SELF" "$@"; }; `+text, d.dir)
}

func (d desk) must(want int, text string, env ...string) (stderr string) {
	d.t.Helper()
	code, stdout, stderr := d.sh(text, env...).wait()
	require.Equal(d.t, want, code, "%s\n%s", text, stderr)
	require.Empty(d.t, stdout, text)
	return stderr
}

func (d desk) read(name string) string {
	text, err := os.ReadFile(filepath.Join(d.dir, name))
	require.NoError(d.t, err)
	return string(text)
}

func (d desk) glob(pattern string) []string {
	names, err := fs.Glob(os.DirFS(d.dir), pattern)
	require.NoError(d.t, err)
	return names
}

func TestReplaceTakesTheInputOrTheOutputOfAProgram(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	require.Empty(t, d.must(0, `printf 'a\0b' >new; fencelock replace f <new`, "FENCELOCK_TOKEN=8"))
	require.Equal(t, "a\x00b", d.read("f"))
	require.Empty(t, d.must(0, `printf c | fencelock replace f --token 010 -- cat f -`, "FENCELOCK_TOKEN=1"))
	require.Equal(t, "a\x00bc", d.read("f"))
	require.Equal(t, []string{"f.fence/10"}, d.glob("f.fence/*"))

	d.must(0, `echo 'printf "[%s]" "$@"' >job; chmod +x job; fencelock replace --token 1 'g h' -- ./job --token -- ''`)
	require.Equal(t, "[--token][--][]", d.read("g h"))
	d.must(0, `fencelock replace --token 1 big -- head -c 3000000 /dev/zero`)
	require.Len(t, d.read("big"), 3_000_000)
}

func TestAStaleTokenChangesNothing(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	require.Empty(t, d.must(0, `fencelock admit f --token 9`))
	for _, text := range []string{`fencelock admit f`, `fencelock replace f <f`, `fencelock replace f -- touch ran`} {
		require.Contains(t, d.must(exitLost, text, "FENCELOCK_TOKEN=8"), "token 8 is stale")
	}
	require.Contains(t, d.must(exitLost, `fencelock admit --json --token 8 f`), `"code":70`)
	require.Equal(t, "old", d.read("f"))
	require.Empty(t, d.glob("ran"))
}

// The first holder pauses in the middle of its write, loses its lock, and ends after its successor.
func TestAPausedScriptDoesNotOverwriteItsSuccessor(t *testing.T) {
	t.Parallel()
	p, d := somewhere(t), newDesk(t)
	run := `exec "$SELF" run --on redis://` + p.server.Addr() + ` --prefix ` + p.prefix + ` --name x --ttl 1h -- env ` + mainEnv + `=1 "$SELF" replace f -- `
	first := d.sh(`mkfifo wake; ` + run + `sh -c 'printf stale; echo paused >&2; cat wake'`)
	testlock.Eventually(t, func() bool { return strings.Contains(first.err.String(), "paused") }, "it has begun to write")
	first.signal(syscall.SIGSTOP) // or it would notice the loss, and end the script
	_, err := syscall.Wait4(first.cmd.Process.Pid, nil, syscall.WUNTRACED, nil)
	require.NoError(t, err)
	p.steal()
	d.must(0, run+`printf new`)
	d.must(0, `: >wake`)
	testlock.Eventually(t, func() bool { return strings.Contains(first.err.String(), "is stale") }, "the write is refused")
	first.signal(syscall.SIGCONT)
	code, _, stderr := first.wait()
	require.Equal(t, exitLost, code, stderr)
	require.Equal(t, "new", d.read("f"))
}

func TestAFailedProgramLeavesTheFile(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	for text, want := range map[string]int{
		`fencelock replace f -- sh -c 'echo half; exit 3'`:        3,
		`fencelock replace f -- sh -c 'echo half; kill -KILL $$'`: 128 + 9,
		`fencelock replace f -- ./missing`:                        exitNotFound,
		`fencelock replace f -- ./f`:                              exitNotRunnable,
		`ulimit -f 8; fencelock replace f -- yes`:                 exitFile,
	} {
		require.NotEmpty(t, d.must(want, text, "FENCELOCK_TOKEN=1"))
		require.Equal(t, "old", d.read("f"), text)
		require.Empty(t, d.glob("f.fence/*.*"), text)
	}
}

func TestASignalLeavesTheFileAndNoDraft(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	cmd := d.sh(`exec "$SELF" replace f -- sh -c 'trap "echo told >&2; exit 0" TERM
		echo half; echo ready >&2; `+idle+`'`, "FENCELOCK_TOKEN=1")
	testlock.Eventually(t, func() bool { return cmd.err.String() != "" && len(d.glob("f.fence/1.*")) == 1 }, "it writes")
	cmd.signal(syscall.SIGTERM)
	code, _, stderr := cmd.wait()
	require.Equal(t, 128+15, code, stderr)
	require.Contains(t, stderr, "told\n")
	require.Equal(t, "old", d.read("f"))
	require.Empty(t, d.glob("f.fence/*.*"))
}

func TestReplaceRefusesAPipe(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	for _, text := range []string{
		`false | fencelock replace f`, `echo half | fencelock replace f`,
		`fencelock replace f </dev/null`, `fencelock replace f <.`,
	} {
		require.Contains(t, d.must(exitUsage, text, "FENCELOCK_TOKEN=1"), "write the program after --")
		require.Equal(t, "old", d.read("f"), text)
		require.Equal(t, []string{"f"}, d.glob("*"), "the token is not admitted")
	}
	d.must(0, "fencelock replace f -- cat <<END\nnew\nEND", "FENCELOCK_TOKEN=1")
	require.Equal(t, "new\n", d.read("f"))
}

func TestMistakesWithFilesTouchNothing(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	for text, want := range map[string]string{
		`admit f`:                    "the token is missing",
		`replace f --token ""`:       "the token is missing",
		`replace f --token`:          "as in --token 75",
		`replace f --token 0`:        "is not a token",
		`replace f --token 0x10`:     "is not a token",
		`admit --token 1`:            "needs one file",
		`admit --token 1 ""`:         "needs one file",
		`admit --token 1 f g`:        "needs one file",
		`replace --token 1 -- true`:  "needs one file",
		`replace --token 1 f true`:   "and then -- and the program",
		`replace --token 1 f -- $NO`: "and then -- and the program",
	} {
		require.Contains(t, d.must(exitUsage, "fencelock "+text), want)
	}
	require.Contains(t, d.must(exitFile, `fencelock admit --token 1 missing/f`), "missing/f")
	require.Contains(t, d.must(exitFile, `ln -s f link; fencelock replace --token 1 link <f`), "symbolic link")
	require.Equal(t, []string{"f", "link"}, d.glob("*"))
	require.Equal(t, "old", d.read("f"))
}

// The answer of statfs is a stand-in, because tests cannot mount anything.
func TestANetworkFileSystemNeedsTheFlag(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	for _, text := range []string{`fencelock admit f`, `fencelock replace f`} {
		require.Regexp(t, "is on NFS.*--allow-network-fs", d.must(exitUsage, text, nfsEnv+"=1", "FENCELOCK_TOKEN=1"))
	}
	require.Equal(t, []string{"f"}, d.glob("*"))
	d.must(0, `fencelock replace --allow-network-fs f -- printf new`, nfsEnv+"=1", "FENCELOCK_TOKEN=1")
	require.Equal(t, "new", d.read("f"))
}
