package main

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/fencelock/fencelock/internal/test/testserver"
)

const (
	dumpCommand   = `sh -c "$DUMP"`
	uploadCommand = `sh -c 'trap exit TERM; sh -c "$UPLOAD"'` // the script does not pass TERM on
	logCommand    = `cat >/dev/null`
)

// backupJob is startBackup, and waits until the uploader reads.
func backupJob(t *testing.T, script string, options ...string) *command {
	t.Helper()
	c := startBackup(t, script, options...)
	require.Equal(t, "ready", c.line())
	return c
}

// startBackup runs a script of bash. $DUMP writes rows forever, and its progress to descriptor 4.
// $UPLOAD says "ready" when it reads, and "committed" when its input ends. It sees that at once,
// because the dump is too slow to fill the pipe.
func startBackup(t *testing.T, script string, options ...string) *command {
	t.Helper()
	bash := testserver.Binary(t, "install bash", "bash")
	perl := testserver.Binary(t, "install perl", "perl")
	p := somewhere(t)
	p.env = append(slices.Clone(p.env), "SCRIPT=exec 3>&1; "+script, "FIFO="+t.TempDir()+"/fifo",
		`DUMP=exec `+perl+` -e '$| = 1; $SIG{TERM} = sub { exit } if $ENV{TRAP};
			for (;;) { print "row\n"; warn "progress\n"; select undef, undef, undef, 0.01 }' 2>&4`,
		`UPLOAD=read line; echo ready >&3; while read line; do :; done; echo committed >&3`)
	return p.job(`exec `+bash+` -c "$SCRIPT" 4>/dev/null`, options...)
}

// The dump never ends, so each commit would be one of half a dump.
func TestTERMCutsNoInput(t *testing.T) {
	t.Parallel()
	const dump, upload, log = dumpCommand, uploadCommand, logCommand
	for name, script := range map[string]string{
		"a pipeline":           dump + ` | ` + upload,
		"a child reads":        dump + ` > >(` + upload + `)`,
		"an argument":          `TRAP=1 sh -c 'exec >"$0"; exec sh -c "$DUMP"' >(` + upload + `)`,
		"a deaf reader":        dump + ` | (trap '' TERM; exec sh -c "$UPLOAD")`,
		"tee":                  dump + ` | tee >(` + upload + `) | ` + log,
		"further downstream":   dump + ` | tee >(cat | ` + upload + `) | cat | ` + log,
		"a script's log":       `(` + dump + ` | ` + upload + `; echo next) 4>&1 | ` + log,
		"the log of errors":    `exec 4> >(` + log + `); ` + dump + ` | ` + upload,
		"the dump has a trap":  `exec 4> >(` + log + `); TRAP=1 ` + dump + ` | ` + upload,
		"a named pipe":         `mkfifo "$FIFO"; ` + log + ` <"$FIFO" & ` + dump + ` | tee "$FIFO" | ` + upload,
		"behind a filter":      `(yes | cat | ` + upload + `; echo next) 2>&1 | ` + log,
		"it may have had TERM": `exec 4> >(` + log + `); trap exit TERM; ` + dump + ` | ` + upload + ` & wait`,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := backupJob(t, script+"; echo next", "--grace", "100ms")
			c.signal(unix.SIGTERM)
			c.says("another signal")
			c.signal(unix.SIGTERM)
			_, stdout, _ := c.wait()
			require.Empty(t, stdout)
		})
	}
}

func TestAPipelineFinishesAfterASignal(t *testing.T) {
	t.Parallel()
	for _, s := range []unix.Signal{unix.SIGTERM, unix.SIGHUP} {
		t.Run(s.String(), func(t *testing.T) {
			t.Parallel()
			p, goOn := somewhere(t).withPlanner()
			c := p.job(`sh -c "$PLANNER" | cat; echo next`, "--linger", "1ms", "--grace", "1ms")
			require.Equal(t, "ready", c.line())
			c.signal(s)
			c.says("another signal")
			require.Never(t, func() bool { return !p.status().Held }, time.Second/2, time.Second/10)
			goOn()
			code, stdout, _ := c.wait()
			require.Equal(t, 128+int(s), code)
			require.Equal(t, "signals: 0, the helper lives\n", stdout)
		})
	}
}

// scriptOfTheHelp runs the line of the help that passes TERM on and contains the text.
func scriptOfTheHelp(t *testing.T, p place, text string, programs map[string]string) (_ *command, dir string) {
	t.Helper()
	line := regexp.MustCompile(`(?m)^ +trap .*` + regexp.QuoteMeta(text) + `.*$`).FindString(aboutRun)
	require.NotEmpty(t, line)
	dir = t.TempDir()
	syscall.ForkLock.RLock() // a child that has inherited an open file would make it "busy"
	for name, program := range programs {
		assert.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte("#!/bin/sh\n"+program), 0o755))
	}
	syscall.ForkLock.RUnlock()
	return p.fence("run", "--", testserver.Binary(t, "install bash", "bash"), "-c", `cd "$0"; `+line, dir), dir
}

func TestTheHelpPassesTERMOnToAWriter(t *testing.T) {
	t.Parallel()
	p, goOn := somewhere(t).withPlanner()
	c, dir := scriptOfTheHelp(t, p, "./deploy", map[string]string{"deploy": planner})
	require.Equal(t, "ready", c.line())
	c.signal(unix.SIGTERM)
	require.Equal(t, "told", c.line())
	goOn()
	code, _, _ := c.wait()
	require.Equal(t, 128+15, code)
	log, err := os.ReadFile(filepath.Join(dir, "log"))
	require.NoError(t, err)
	require.Equal(t, "ready\ntold\nsignals: 1, the helper lives\n", string(log))
}

func TestTheHelpPassesTERMOnToAReader(t *testing.T) {
	t.Parallel()
	c, _ := scriptOfTheHelp(t, somewhere(t), "./upload", map[string]string{
		"dump":   "exec yes",
		"upload": "trap 'echo aborted; exit 3' TERM; echo ready; while read line; do :; done; echo committed",
	})
	require.Equal(t, "ready", c.line())
	c.signal(unix.SIGTERM)
	code, stdout, _ := c.wait()
	require.Equal(t, 128+15, code)
	require.Equal(t, "aborted\n", stdout)
}

func TestTheScriptsOfTheHelpKeepTheExitCode(t *testing.T) {
	t.Parallel()
	for _, want := range []int{0, 3} {
		exit := fmt.Sprint("exit ", want)
		for _, name := range []string{"./deploy", "./dump"} {
			c, _ := scriptOfTheHelp(t, somewhere(t), name, map[string]string{"deploy": exit, "dump": exit, "upload": "cat"})
			code, _, stderr := c.wait()
			require.Equal(t, want, code, "%s: %s", name, stderr)
		}
	}
}

func TestLingerCutsNoInput(t *testing.T) {
	t.Parallel()
	c := backupJob(t, dumpCommand+` | (trap '' TERM; exec sh -c "$UPLOAD") &`, "--linger", "1ms", "--grace", "100ms")
	code, stdout, _ := c.wait()
	require.Equal(t, exitMaxHold, code)
	require.Empty(t, stdout)
}

// A hundred processes stand between the writer and its reader in the table, so that the reader has
// time to commit if the signals take effect one by one.
func TestNoReaderSeesItsWriterEndWhenTheWholeJobIsStopped(t *testing.T) {
	t.Parallel()
	const script = `trap exit USR1; mkfifo "$FIFO"; (echo; exec sleep 60) >"$FIFO" &
		for i in {1..100}; do sleep 60 >/dev/null & done
		sh -c "$UPLOAD" <"$FIFO" & wait`
	for name, s := range map[string]unix.Signal{"by --linger": unix.SIGUSR1, "by KILL": unix.SIGKILL} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := backupJob(t, script, "--linger", "500ms", "--grace", "100ms")
			c.signal(s)
			_, stdout, _ := c.wait()
			require.Empty(t, stdout)
		})
	}
	t.Run("by --max-hold", func(t *testing.T) {
		t.Parallel()
		var stdout string
		// The time can be over while the script still starts processes. No reader may commit then.
		for hold := 100 * time.Millisecond; stdout == "" && hold < patience; hold *= 2 {
			var code int
			code, stdout, _ = startBackup(t, script, "--max-hold", hold.String(), "--grace", "100ms").wait()
			require.Equal(t, exitMaxHold, code)
		}
		require.Equal(t, "ready\n", stdout)
	})
}
