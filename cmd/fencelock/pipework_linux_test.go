package main

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

const (
	dumpCommand   = `sh -c "$DUMP"`
	uploadCommand = `sh -c 'trap exit TERM; sh -c "$UPLOAD"'` // the script does not pass TERM on
	logCommand    = `cat >/dev/null`
)

// backupJob runs a script of bash, and waits until its uploader reads. $DUMP writes rows forever,
// and its progress to descriptor 4. $UPLOAD says "committed" when its input ends.
func backupJob(t *testing.T, script string, options ...string) *command {
	t.Helper()
	bash := testserver.Binary(t, "install bash", "bash")
	perl := testserver.Binary(t, "install perl", "perl")
	p := somewhere(t)
	p.env = append(slices.Clone(p.env), "SCRIPT=exec 3>&1; "+script, "FIFO="+t.TempDir()+"/fifo",
		`DUMP=exec `+perl+` -e '$SIG{TERM} = sub { exit } if $ENV{TRAP};
			for (;;) { print "row\n"; warn "progress\n" }' 2>&4`,
		`UPLOAD=read line; echo ready >&3; while read line; do :; done; echo committed >&3`)
	c := p.job(`exec `+bash+` -c "$SCRIPT" 4>/dev/null`, options...)
	require.Equal(t, "ready", c.line())
	return c
}

// The end of one reader kills such a writer with SIGPIPE, which ends the input of its other reader.
func TestTERMCutsNoInputOfAWriterWithSeveralPipes(t *testing.T) {
	t.Parallel()
	const dump, upload, log = dumpCommand, uploadCommand, logCommand
	for name, script := range map[string]string{
		"tee":                  dump + ` | tee >(` + upload + `) | ` + log,
		"further downstream":   dump + ` | tee >(cat | ` + upload + `) | cat | ` + log,
		"a script's log":       `(` + dump + ` | ` + upload + `; echo next) 4>&1 | ` + log,
		"the log of errors":    `exec 4> >(` + log + `); ` + dump + ` | ` + upload,
		"the dump has a trap":  `exec 4> >(` + log + `); TRAP=1 ` + dump + ` | ` + upload,
		"a named pipe":         `mkfifo "$FIFO"; ` + log + ` <"$FIFO" & ` + dump + ` | tee "$FIFO" | ` + upload,
		"captured errors":      `out=$({ ` + dump + ` | ` + upload + `; } 4>&1)`,
		"a trap on EXIT":       `trap : EXIT; out=$({ ` + dump + ` | ` + upload + `; } 4>&1)`,
		"behind a filter":      `(yes | cat | ` + upload + `; echo next) 2>&1 | ` + log,
		"it may have had TERM": `exec 4> >(` + log + `); trap exit TERM; ` + dump + ` | ` + upload + ` & wait`,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := backupJob(t, script+"; echo next", "--linger", "1ms")
			c.signal(unix.SIGTERM)
			_, stdout, _ := c.wait()
			require.Empty(t, stdout)
		})
	}
}

func TestAPipelineThatBranchesEndsWithoutWaitingForLinger(t *testing.T) {
	t.Parallel()
	const pipeline = dumpCommand + ` | sh -c "$UPLOAD"`
	for name, script := range map[string]string{
		"by TERM":    `(` + pipeline + `; echo next) 4>&1 | ` + logCommand,
		"by SIGPIPE": `exec 4> >(` + logCommand + `); trap exit TERM; TRAP=1 ` + pipeline + ` & wait`,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := backupJob(t, script+"; echo next", "--linger", "1h")
			c.signal(unix.SIGTERM)
			code, stdout, _ := c.wait()
			require.Empty(t, stdout)
			require.Equal(t, 128+15, code)
		})
	}
}

func TestAProgramThatSurvivesTERMCanStillEndAWriterWithSIGPIPE(t *testing.T) {
	t.Parallel()
	c := backupJob(t, `exec 4> >(`+logCommand+`) 5< <(`+dumpCommand+`); dump=$!; read line <&5
		trap 'told=1' TERM; echo ready; until [ "$told" ]; do sleep 0.05; done
		exec 5<&-; wait $dump; echo "dump: $?"`)
	c.signal(unix.SIGTERM)
	_, stdout, _ := c.wait()
	require.Equal(t, "dump: 141\n", stdout)
}

func TestAProcessKeepsItsHelperAlthoughItsOutputIsAPipe(t *testing.T) {
	t.Parallel()
	c := backupJob(t, `bash -c 'exec 5> >(exec cat >&3); trap "told=1" TERM; echo ready >&5
		until [ "$told" ]; do sleep 0.05; done; sleep 0.2; echo "the helper lives" >&5
		exec 5>&-; wait $!' | `+logCommand+`; echo next`)
	c.signal(unix.SIGTERM)
	_, stdout, _ := c.wait()
	require.Equal(t, "the helper lives\n", stdout)
}

// A hundred processes stand between the writer and its reader in the table, so that the reader has
// time to commit if the signals take effect one by one.
func TestNoReaderSeesItsWriterEndWhenTheWholeJobIsStopped(t *testing.T) {
	t.Parallel()
	const script = `trap exit USR1; exec 5> >(exec sh -c "$UPLOAD")
		for i in {1..100}; do sleep 60 >/dev/null 5>&- & done
		exec 6< <(echo; exec sleep 60); read line <&6; echo >&5; exec 5>&-; wait`
	for name, stop := range map[string]func(*command){
		"by a limit": func(c *command) { c.signal(unix.SIGUSR1) },
		"by KILL":    func(c *command) { c.signal(unix.SIGKILL) },
		"by a group's TERM": func(c *command) {
			c.signal(unix.SIGUSR1)
			c.says("the lock stays")
			c.signalGroup(unix.SIGTERM)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			for range 3 {
				c := backupJob(t, script, "--linger", "500ms")
				stop(c)
				_, stdout, _ := c.wait()
				require.Empty(t, stdout)
			}
		})
	}
}

// A guard without a free descriptor could not read the table of processes, and would see no job.
func TestMorePipesThanDescriptorsLeaveNoProcessBehind(t *testing.T) {
	t.Parallel()
	prlimit := testserver.Binary(t, "install util-linux", "prlimit")
	c := somewhere(t).under([]string{prlimit, "--nofile=64:64"}, `exec 3>&1
		{ for i in $(seq 100); do sleep 60 | cat & done; echo $! >&3; wait; } 2>&1 | cat; echo next`)
	pid := number(t, c.line())
	c.signal(unix.SIGTERM)
	testlock.Eventually(t, func() bool { return !running(c.cmd.Process.Pid) }, "fencelock has ended")
	require.False(t, running(pid))
	c.wait()
}
