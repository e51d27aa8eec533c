//go:build unix

package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/test/testserver"
)

// The commands that the pages and the help show work as they stand there, from a
// folder with the jobs that they name.
func TestTheCommandsOfThePages(t *testing.T) {
	server := testserver.StartDurableRedis(t) // for check --strict
	dir := t.TempDir()
	self, err := os.Executable()
	require.NoError(t, err)
	wrapper := "#!/bin/sh\n" + mainEnv + "=1 exec '" + self + "' \"$@\"\n" // the command removes the variable
	require.NoError(t, os.WriteFile(filepath.Join(dir, "fencelock"), []byte(wrapper), 0o755))
	for _, job := range []string{"job.sh", "import"} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, job), []byte("#!/bin/sh\ntest -n \"$FENCELOCK_TOKEN\"\n"), 0o755))
	}
	for _, command := range shown(t) {
		require.NotContains(t, command, "--on", "it would reach a server that is not the test's")
		server.Do("FLUSHALL") // the command before may have kept the same lock
		command = strings.NewReplacer("--min-hold 10m", "--min-hold 1s", "/opt/job.sh", "./job.sh").Replace(command)
		cmd := exec.CommandContext(t.Context(), "/bin/sh", "-c", command)
		cmd.Dir = dir
		cmd.Env = append(os.Environ(), mainEnv+"=1", "GORACE=atexit_sleep_ms=0", "FENCELOCK_ON="+patientRedis(server.Addr()), "PATH="+dir+":"+os.Getenv("PATH"))
		out, err := cmd.CombinedOutput()
		require.NoError(t, err, "%s\n%s", command, out)
	}
}

// shown returns all lines that begin with fencelock and a command, also in a crontab or a unit.
func shown(t *testing.T) (commands []string) {
	pages, err := filepath.Glob("../../docs/*.md")
	require.NoError(t, err)
	texts := overview + "\n" + aboutRun + "\n" + aboutCheck + "\n" + aboutReplace
	for _, page := range append(pages, "../../README.md", "main.go") {
		text, err := os.ReadFile(page)
		require.NoError(t, err)
		texts += "\n" + string(text)
	}
	for _, line := range regexp.MustCompile(`(?m)^(?://)?\s*(?:0 3 \* \* \* |ExecStart=/usr/local/bin/)?(fencelock (?:run|status|release|migrate|version|check|list)\b.*)$`).FindAllStringSubmatch(texts, -1) {
		if !strings.Contains(line[1], "...") { // a synopsis
			commands = append(commands, line[1])
		}
	}
	require.Greater(t, len(commands), 6)
	return commands
}

// scriptOfThePage returns the block of docs/command.md that begins with these words.
func scriptOfThePage(t *testing.T, beginning string) string {
	page, err := os.ReadFile("../../docs/command.md")
	require.NoError(t, err)
	block := regexp.MustCompile("(?s)```console\n(" + beginning + ".*?)```").FindSubmatch(page)
	require.NotNil(t, block, beginning)
	return string(block[1])
}

func TestTheCounterOfThePageRefusesAStaleToken(t *testing.T) {
	t.Parallel()
	d, text := newDesk(t), scriptOfThePage(t, "fencelock admit")
	d.must(0, text, "FENCELOCK_TOKEN=7")
	d.must(0, text, "FENCELOCK_TOKEN=9")
	d.must(exitLost, text, "FENCELOCK_TOKEN=8")
	require.Equal(t, "2\n", d.read("count"))
}

func TestTheUpdateOfThePageRefusesAStaleToken(t *testing.T) {
	t.Parallel()
	testserver.Binary(t, "install postgresql-client", "psql")
	db := testserver.SharedPostgres(t).NewDatabase(t)
	db.Exec("CREATE TABLE invoices (id int, paid int, total int, fence_token bigint NOT NULL DEFAULT 0)")
	db.Exec("INSERT INTO invoices VALUES (17, 0, 100)")
	db.Exec("GRANT ALL ON invoices TO PUBLIC")
	update := func(token string) (code int, paid []string) {
		code, _, stderr := newDesk(t).sh(scriptOfThePage(t, "psql"), "DATABASE_URL="+db.URL(), "FENCELOCK_TOKEN="+token, "PSQLRC="+os.DevNull).wait()
		t.Log(stderr)
		return code, db.Strings("SELECT paid::text FROM invoices")
	}
	code, paid := update("1798272000000001")
	require.Zero(t, code)
	require.Equal(t, []string{"100"}, paid)
	db.Exec("UPDATE invoices SET total = 200")
	for _, token := range []string{"1798272000000000", ""} {
		code, paid = update(token)
		require.NotZero(t, code)
		require.Equal(t, []string{"100"}, paid)
	}
}

// To the shell, 0089 is an invalid octal number.
func TestTheCounterOfThePageKeepsAFileThatItCannotParse(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.must(0, "echo 0089 > count")
	code, _, stderr := d.sh(scriptOfThePage(t, "fencelock admit"), "FENCELOCK_TOKEN=7").wait()
	require.Equal(t, "0089\n", d.read("count"))
	require.NotZero(t, code, stderr)
}
