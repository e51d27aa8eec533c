package main

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

// These tests follow the rule in "fencelock help run", sentence by sentence.

// job runs a script under the lock x.
func (p place) job(text string, options ...string) *command {
	p.t.Helper()
	return p.fence(slices.Concat([]string{"run"}, options, script(text))...)
}

// under is job with a program such as timeout around fencelock.
func (p place) under(wrapper []string, text string, options ...string) *command {
	p.t.Helper()
	self, err := os.Executable()
	require.NoError(p.t, err)
	run := []string{self, "run", "--name", "x", "--prefix", p.prefix}
	return execute(p.t, p.env, wrapper[0], slices.Concat(wrapper[1:], run, options, script(text))...)
}

// says waits until the standard error contains the text.
func (c *command) says(text string) {
	c.t.Helper()
	testlock.Eventually(c.t, func() bool { return strings.Contains(c.err.String(), text) }, "it says "+text)
}

func (c *command) signalGroup(s unix.Signal) {
	c.t.Helper()
	require.NoError(c.t, unix.Kill(-c.cmd.Process.Pid, s))
}

// killLater ends a process that a job of the test has started.
func killLater(t *testing.T, pid int) {
	process, err := os.FindProcess(pid) // holds a pidfd, so a reused pid is safe
	require.NoError(t, err)
	t.Cleanup(func() { _ = process.Kill() })
}

func stopped(pid int) bool {
	stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	return strings.Contains(string(stat), ") T ")
}

// planner needs its helper to shut down, as Terraform needs its providers. It keeps working until
// the file $GO_ON exists. Then it prints how many signals it has had, and whether its helper lives.
const planner = `exec 2>/dev/null; n=0
	mkfifo "$GO_ON.$$"
	$HELPER sh -c 'echo >"$0"; exec sleep 60' "$GO_ON.$$" >/dev/null & helper=$!
	read started <"$GO_ON.$$"
	trap 'n=$((n+1)); echo told' TERM HUP INT USR1
	trap 'echo synced' USR2
	echo ready
	until [ -e "$GO_ON" ]; do sleep 0.05; done
	grep -q '^State:.[RSD]' /proc/$helper/status && state=lives || state="is dead"
	echo "signals: $n, the helper $state"
	kill $helper; wait`

// withPlanner returns a place whose jobs find the planner in $PLANNER.
func (p place) withPlanner() (_ place, goOn func()) {
	path := filepath.Join(p.t.TempDir(), "go-on")
	p.env = slices.Concat(p.env, []string{"PLANNER=" + planner, "GO_ON=" + path, "HELPER="})
	return p, func() { require.NoError(p.t, os.WriteFile(path, nil, 0o600)) }
}

func TestASignalToFencelockGoesToTheProgramAlone(t *testing.T) {
	t.Parallel()
	for _, s := range []unix.Signal{unix.SIGTERM, unix.SIGHUP, unix.SIGUSR1} {
		t.Run(s.String(), func(t *testing.T) {
			t.Parallel()
			p, goOn := somewhere(t).withPlanner()
			c := p.job(planner)
			require.Equal(t, "ready", c.line())
			c.signal(s)
			require.Equal(t, "told", c.line())
			goOn()
			_, stdout, _ := c.wait()
			require.Equal(t, "signals: 1, the helper lives\n", stdout)
		})
	}
}

func TestASignalToOurGroupGoesToTheProgramsGroupOnce(t *testing.T) {
	t.Parallel()
	p, goOn := somewhere(t).withPlanner()
	c := p.job(`sh -c "$PLANNER"; echo next`)
	require.Equal(t, "ready", c.line())
	c.signalGroup(unix.SIGTERM)
	require.Equal(t, "told", c.line())
	c.says("the lock stays")
	goOn()
	_, stdout, _ := c.wait()
	require.Equal(t, "signals: 1, the helper is dead\n", stdout)
}

func TestASignalToOurGroupDoesNotWidenTheNextOne(t *testing.T) {
	t.Parallel()
	c := somewhere(t).job(`trap 'echo told; told=1' USR1; echo ready; until [ "$told" ]; do sleep 0.05; done
		trap 'echo told' USR1; sh -c 'echo $$; exec sleep 60' & wait; wait $!; echo "child: $?"`)
	require.Equal(t, "ready", c.line())
	c.signalGroup(unix.SIGUSR1)
	require.Equal(t, "told", c.line())
	child := number(t, c.line())
	c.signal(unix.SIGUSR1)
	require.Equal(t, "told", c.line())
	require.NoError(t, unix.Kill(child, unix.SIGKILL))
	require.Equal(t, "child: 137", c.line())
}

// A shell runs its trap only when its command has ended, so the signal must reach that command.
func TestTimeoutEndsAScriptThatTrapsTERM(t *testing.T) {
	t.Parallel()
	timeout := testserver.Binary(t, "install coreutils", "timeout")
	p := somewhere(t)
	c := p.under([]string{timeout, "--preserve-status", "1h"}, `trap 'exit 7' TERM; sh -c 'echo ready; exec sleep 60'`)
	require.Equal(t, "ready", c.line())
	c.signal(unix.SIGALRM) // its time is over
	code, _, stderr := c.wait()
	require.Equal(t, 7, code, stderr)
	require.False(t, p.status().Held)
}

// timeout signals first its child and then its group.
func TestEqualSignalsThatArriveTogetherMerge(t *testing.T) {
	t.Parallel()
	w := &witness{questions: io.Discard, answers: bufio.NewReader(bytes.NewReader([]byte{byte(unix.SIGTERM), 0}))}
	more := make(chan os.Signal, 2)
	more <- unix.SIGUSR1
	more <- unix.SIGTERM
	require.Equal(t, []byte{byte(unix.SIGTERM) | toGroup, byte(unix.SIGUSR1)}, w.commands(unix.SIGTERM, more))
}

func TestSignalsArriveIfTheWitnessIsStoppedOrDead(t *testing.T) {
	t.Parallel()
	for _, s := range []unix.Signal{unix.SIGSTOP, unix.SIGKILL} {
		t.Run(s.String(), func(t *testing.T) {
			t.Parallel()
			c := somewhere(t).job(`echo ready; exec sleep 60`)
			require.Equal(t, "ready", c.line())
			require.NoError(t, unix.Kill(c.witness(), s))
			c.signal(unix.SIGTERM)
			code, _, _ := c.wait()
			require.Equal(t, 128+15, code)
		})
	}
}

func TestAKillToOurGroupLeavesNothing(t *testing.T) {
	t.Parallel()
	c := somewhere(t).job(`sleep 60 & echo $!; wait`)
	pid := number(t, c.line())
	c.signalGroup(unix.SIGKILL)
	testlock.Eventually(t, func() bool { return !running(pid) }, "it was killed")
}

func TestTheWitnessEndsWithFencelock(t *testing.T) {
	t.Parallel()
	for _, s := range []unix.Signal{unix.SIGTERM, unix.SIGKILL} {
		c := somewhere(t).job(`echo ready; exec sleep 60`)
		require.Equal(t, "ready", c.line())
		pid := c.witness()
		c.signal(s)
		testlock.Eventually(t, func() bool { return !running(pid) }, "it has ended")
	}
}

// witness returns the pid of the command's witness.
func (c *command) witness() int {
	table, _ := processesBelow()
	i := slices.IndexFunc(table, func(q process) bool { return q.parent == c.cmd.Process.Pid && q.name == witnessName })
	require.GreaterOrEqual(c.t, i, 0)
	return table[i].pid
}

func TestTheLockStaysForWhatTheProgramHasLeft(t *testing.T) {
	t.Parallel()
	for name, end := range map[string]func(*command, int){
		"by itself": func(c *command, pid int) { require.NoError(c.t, unix.Kill(pid, unix.SIGKILL)) },
		"by TERM":   func(c *command, _ int) { c.signal(unix.SIGTERM) },
		"by a further signal": func(c *command, _ int) {
			c.signal(unix.SIGHUP)
			c.says("another signal")
			c.signal(unix.SIGHUP)
		},
		"by a group's TERM": func(c *command, _ int) { c.signalGroup(unix.SIGTERM) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := somewhere(t)
			c := p.job(`set -e; sleep 60 >/dev/null 2>&1 & echo $!; false; wait`, "--quiet", "--grace", "1ms")
			pid := number(t, c.line())
			c.says(fmt.Sprintf("[%d]", pid))
			require.True(t, running(pid))
			require.True(t, p.status().Held)
			end(c, pid)
			code, _, _ := c.wait()
			require.Equal(t, 1, code, "the program's own")
			require.False(t, running(pid))
			require.False(t, p.status().Held)
		})
	}
}

func TestUpdatesInTheBackgroundAreNotLost(t *testing.T) {
	t.Parallel()
	p, d := somewhere(t), newDesk(t)
	d.must(0, "echo 0 >f")
	var jobs []*command
	for range 5 {
		jobs = append(jobs, p.job(`cd `+d.dir+`; (n=$(cat f); sleep 0.3; echo $((n + 1)) >f) &`))
	}
	for _, c := range jobs {
		code, _, stderr := c.wait()
		require.Zero(t, code, stderr)
	}
	require.Equal(t, "5\n", d.read("f"))
}

func TestTheLogOfASlowTeeIsCompleteAtTheRelease(t *testing.T) {
	t.Parallel()
	bash := testserver.Binary(t, "install bash", "bash")
	d := newDesk(t)
	code, _, stderr := somewhere(t).fence("run", "--", bash, "-c",
		`exec > >(exec >/dev/null 2>&1; sleep 0.3; tee "$0/f"); echo last line`, d.dir).wait()
	require.Zero(t, code, stderr)
	require.Equal(t, "last line\n", d.read("f"))
}

func TestAReloadDoesNotCutTheBackgroundShort(t *testing.T) {
	t.Parallel()
	c := somewhere(t).job(`trap '(sleep 0.3; echo done) & exit' HUP; echo ready; ` + idle)
	require.Equal(t, "ready", c.line())
	c.signal(unix.SIGHUP)
	_, stdout, _ := c.wait()
	require.Equal(t, "done\n", stdout)
}

func TestTheOnlyCommandOfAScriptGetsOneTERM(t *testing.T) {
	t.Parallel()
	for name, launcher := range map[string]string{
		"behind a script":          `sh -c "$PLANNER"; echo next`,
		"behind two scripts":       `sh -c 'sh -c "$PLANNER"; echo next'; echo next`,
		"in another session":       `setsid sh -c "$PLANNER"; echo next`,
		"a script passes it on":    `trap 'kill $!' TERM; sh -c "$PLANNER" & wait`,
		"behind replace":           `exec env ` + mainEnv + `=1 "$SELF" replace "$GO_ON.f" -- sh -c 'sh -c "$PLANNER" >&3; echo next' 3>&1`,
		"passed on behind replace": `exec env ` + mainEnv + `=1 "$SELF" replace "$GO_ON.f" -- sh -c 'trap "kill \$!" TERM; sh -c "$PLANNER" >&3 & wait' 3>&1`,
		"behind a second lock":     `env ` + mainEnv + `=1 "$SELF" run --name "$GO_ON" -- sh -c "$PLANNER"; echo next`,
		"passed on to fencelock":   `trap 'kill $!' TERM; env ` + mainEnv + `=1 "$SELF" run --name "$GO_ON" -- sh -c "$PLANNER" & wait`,
		"it reads a file":          `: >"$GO_ON.in"; sh -c "$PLANNER" <"$GO_ON.in"; echo next`,
		"an orphan passes it on":   `sh -c 'trap "kill \$!" TERM; sh -c "$PLANNER" & wait'; echo next`,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p, goOn := somewhere(t).withPlanner()
			self, err := os.Executable()
			require.NoError(t, err)
			p.env = append(p.env, "SELF="+self)
			c := p.job(launcher, "--grace", "1ms")
			require.Equal(t, "ready", c.line())
			c.signal(unix.SIGTERM)
			require.Equal(t, "told", c.line())
			c.says("the lock stays")
			require.True(t, p.status().Held)
			goOn()
			_, stdout, _ := c.wait()
			require.Equal(t, "signals: 1, the helper lives\n", stdout)
			require.False(t, p.status().Held)
		})
	}
}

// Node's spawn gives the helper a socket as its standard input.
func TestACommandWithAHelperThatReadsFromItFinishesAfterTERM(t *testing.T) {
	t.Parallel()
	perl := testserver.Binary(t, "install perl", "perl")
	p, goOn := somewhere(t).withPlanner()
	c := p.job(perl + ` -MSocket -e 'socketpair $ours, $its, AF_UNIX, SOCK_STREAM, 0;
		if (!fork) { open STDIN, "<&", $its; exec "sh", "-c", $ENV{PLANNER} }
		wait; print "finished\n"'; echo next`)
	require.Equal(t, "ready", c.line())
	c.signal(unix.SIGTERM)
	c.says("another signal")
	goOn()
	_, stdout, _ := c.wait()
	require.Equal(t, "signals: 0, the helper lives\nfinished\n", stdout)
}

// The children of a command come and go while the guard looks at them.
func TestAProcessThatHasEndedMakesNoPipeline(t *testing.T) {
	t.Parallel()
	cmd := exec.Command("true")
	require.NoError(t, cmd.Start())
	q := process{pid: cmd.Process.Pid}
	testlock.Eventually(t, q.hasEnded, "it is a zombie")
	require.False(t, q.mayReadFromJob())
	require.NoError(t, cmd.Wait())
	require.False(t, q.mayReadFromJob())
}

func TestParallelCommandsFinishAfterTERM(t *testing.T) {
	t.Parallel()
	p, goOn := somewhere(t).withPlanner()
	c := p.job(`sh -c "$PLANNER" & sh -c "$PLANNER" & wait`)
	require.Equal(t, []string{"ready", "ready"}, []string{c.line(), c.line()})
	c.signal(unix.SIGTERM)
	c.says("another signal")
	require.True(t, p.status().Held)
	goOn()
	_, stdout, _ := c.wait()
	require.Equal(t, strings.Repeat("signals: 0, the helper lives\n", 2), stdout)
}

// make passes TERM on to its recipes. It gives all but one of them a pipe as their input.
func TestAParallelMakeKeepsTheLockAfterTERM(t *testing.T) {
	t.Parallel()
	makeJ := testserver.Binary(t, "install make", "make") + ` -s -j2 -f "$GO_ON.mk" a b`
	for launcher, signals := range map[string]int{"exec": 1, "command": 0} {
		t.Run(launcher, func(t *testing.T) {
			t.Parallel()
			p, goOn := somewhere(t).withPlanner()
			p.env = append(p.env, "MAKEFLAGS=", `RULE=a b: ; @exec sh -c "$$PLANNER"`)
			c := p.job(`echo "$RULE" >"$GO_ON.mk"; ` + launcher + " " + makeJ + `; echo next`)
			require.Equal(t, []string{"ready", "ready"}, []string{c.line(), c.line()})
			c.signal(unix.SIGTERM)
			if signals == 0 {
				c.says("another signal")
			} else {
				require.Equal(t, []string{"told", "told"}, []string{c.line(), c.line()})
			}
			require.True(t, p.status().Held)
			goOn()
			_, stdout, _ := c.wait()
			require.Equal(t, strings.Repeat(fmt.Sprintf("signals: %d, the helper lives\n", signals), 2), stdout)
			require.False(t, p.status().Held)
		})
	}
}

func TestALossOrMaxHoldStopsWhatASignalHasLeft(t *testing.T) {
	t.Parallel()
	for option, want := range map[string]int{"--max-hold=1h": exitLost, "--max-hold=6s": exitMaxHold} {
		t.Run(option, func(t *testing.T) {
			if want == exitMaxHold && testing.Short() {
				t.Skip("it waits for the limit")
			}
			t.Parallel()
			p := somewhere(t).renewing()
			c := p.job(`sleep 60 | sh -c 'echo $$; exec sleep 60'; echo next`, option, "--ttl", "1h", "--grace", "1h")
			pid := number(t, c.line())
			c.signal(unix.SIGTERM)
			c.says("another signal")
			if want == exitLost {
				p.steal()
			}
			code, _, _ := c.wait()
			require.Equal(t, want, code)
			require.False(t, running(pid))
		})
	}
}

func TestASignalDoesNotLiftALingerThatAlreadyCounts(t *testing.T) {
	t.Parallel()
	c := somewhere(t).job(`sleep 60 | sleep 60 &`, "--linger", "3s", "--grace", "1ms")
	c.says("the lock stays")
	c.signal(unix.SIGTERM)
	code, _, _ := c.wait()
	require.Equal(t, exitMaxHold, code)
}

func TestTheOnlyCommandOfAScriptGetsATERMThatHasBypassedFencelock(t *testing.T) {
	t.Parallel()
	p, goOn := somewhere(t).withPlanner()
	c := p.job(`echo $$; sh -c "$PLANNER"; echo next`)
	script := number(t, c.line())
	require.Equal(t, "ready", c.line())
	require.NoError(t, unix.Kill(script, unix.SIGTERM))
	require.Equal(t, "told", c.line())
	goOn()
	_, stdout, _ := c.wait()
	require.Equal(t, "signals: 1, the helper lives\n", stdout)
}

// Under cron, nobody would send a further signal.
func TestLingerCountsAfterACrashOrATimeout(t *testing.T) {
	t.Parallel()
	for name, end := range map[string]func(c *command, program int){
		"a crash": func(c *command, program int) { require.NoError(c.t, unix.Kill(program, unix.SIGKILL)) },
		"timeout": func(c *command, _ int) { c.signalGroup(unix.SIGTERM) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := somewhere(t).job(`echo $$; setsid sh -c 'echo $$; exec sleep 60' & sleep 60`, "--linger", "1ms")
			program, daemon := number(t, c.line()), number(t, c.line())
			end(c, program)
			code, _, _ := c.wait()
			require.Equal(t, exitMaxHold, code)
			require.False(t, running(daemon))
		})
	}
}

// Many containers run such a script, and get KILL if they do not end within ten seconds.
func TestAChildWithoutAHandlerEndsWithTheProgram(t *testing.T) {
	t.Parallel()
	c := somewhere(t).job(`trap 'exit 7' TERM; sh -c 'echo $$; exec sleep infinity' & wait`, "--linger", "1h")
	pid := number(t, c.line())
	c.signal(unix.SIGTERM)
	code, _, _ := c.wait()
	require.Equal(t, 7, code)
	require.False(t, running(pid))
}

func TestALimitOrALossStopsTheLeftoversButNoDaemon(t *testing.T) {
	t.Parallel()
	// Each leftover prints its pid and that of its child. The second one survives TERM, and then
	// begins to look like a daemon.
	for signal, left := range map[string]struct{ text, grace string }{
		"TERM": {`sleep 60 & echo $$; echo $!; wait`, "1h"},
		"KILL": {`trap "" TERM; sleep 60 & trap "trap \"\" HUP" TERM; echo $$; echo $!; wait; wait`, "300ms"},
	} {
		for reason, c := range map[string]struct {
			option string
			code   int
		}{
			"--linger":       {"--linger=1s", exitMaxHold},
			"--max-hold":     {"--max-hold=6s", exitMaxHold},
			"no longer held": {"--linger=1h", exitLost},
		} {
			t.Run(signal+" "+reason, func(t *testing.T) {
				if reason == "--max-hold" && testing.Short() {
					t.Skip("it waits for the limit")
				}
				t.Parallel()
				p := somewhere(t).renewing()
				job := p.job(`trap 'exit 0' USR1; setsid -w sh -c 'sleep 60 >/dev/null 2>&1 & echo $!'
					sh -c '`+left.text+`' & wait`, c.option, "--quiet", "--ttl", "1h", "--grace", left.grace)
				daemon, parent, child := number(t, job.line()), number(t, job.line()), number(t, job.line())
				killLater(t, daemon)
				job.signal(unix.SIGUSR1)
				job.says(fmt.Sprintf("has left: sh[%d]\n", parent))
				if c.code == exitLost {
					p.steal()
				}
				code, _, stderr := job.wait()
				require.Equal(t, c.code, code)
				require.Contains(t, stderr, reason)
				require.False(t, running(parent))
				require.False(t, running(child))
				require.True(t, running(daemon))
				require.False(t, p.status().Held)
			})
		}
	}
}

func TestLingerIsOneMinuteByDefault(t *testing.T) {
	t.Parallel()
	_, stdout, _ := fence(t, nil, "help", "run").wait()
	require.Regexp(t, `--linger .*\(default: 1m0s\)`, stdout)
}

// Without CAP_KILL, root cannot signal the processes of other users.
func TestTheLockStaysForAProcessThatWeCannotKillUntilItIsLost(t *testing.T) {
	t.Parallel()
	setpriv := testserver.Binary(t, "install util-linux", "setpriv")
	wrapper := []string{setpriv, "--bounding-set=-kill", "--inh-caps=-kill"}
	const asNobody = "setpriv --reuid=65534 "
	if out, err := exec.Command(setpriv, append(wrapper[1:], "sh", "-c", asNobody+"true")...).CombinedOutput(); err != nil {
		t.Skipf("this user cannot become another one: %s", out)
	}
	p := somewhere(t).renewing()
	c := p.under(wrapper, asNobody+`sh -c 'sleep 60 >/dev/null 2>&1 & echo $!'`,
		"--ttl", "1h", "--linger", "1s", "--grace", "1ms")
	pid := number(t, c.line())
	killLater(t, pid)
	c.says("--linger")
	require.Never(t, func() bool { return !p.status().Held }, time.Second/2, time.Second/10)
	p.steal()
	code, _, _ := c.wait()
	require.Equal(t, exitLost, code)
	require.True(t, running(pid))
}

func TestAProgramThatEndsByItselfCanLeaveADaemon(t *testing.T) {
	t.Parallel()
	for _, detach := range []string{"setsid", "nohup"} {
		t.Run(detach, func(t *testing.T) {
			t.Parallel()
			p := somewhere(t)
			c := p.job(detach + ` sh -c 'sleep 60 >/dev/null & echo $!; exec >&-; wait' 2>/dev/null &`)
			pid := number(t, c.line()) // the daemon's child
			killLater(t, pid)
			code, _, _ := c.wait()
			require.Zero(t, code)
			require.True(t, running(pid))
			require.False(t, p.status().Held)
		})
	}
}

func TestAProgramThatASignalEndsLeavesNoDaemon(t *testing.T) {
	t.Parallel()
	c := somewhere(t).job(`trap 'exit 7' TERM; setsid sh -c 'echo $$; exec sleep 60' & wait`, "--linger", "1s")
	pid := number(t, c.line())
	c.signal(unix.SIGTERM)
	c.wait()
	require.False(t, running(pid))
}

// All processes inherit that HUP is ignored.
func TestNohupAroundFencelockMakesNoDaemons(t *testing.T) {
	t.Parallel()
	p := somewhere(t)
	c := p.under([]string{testserver.Binary(t, "install coreutils", "nohup")}, `sleep 60 & echo $!`)
	c.says(fmt.Sprintf("[%d]", number(t, c.line())))
	require.True(t, p.status().Held)
}

func TestTheNameOfAProcessCannotForgeItsFields(t *testing.T) {
	t.Parallel()
	q, ok := parseStat("7 (a) Z 1 (b) T 2 3 4" + strings.Repeat(" 0", 26) + " 1 0 0\n")
	require.True(t, ok)
	require.Equal(t, process{pid: 7, name: "a) Z 1 (b", parent: 2, group: 3, session: 4, ignoresHUP: true, stopped: true}, q)
}

// After pthread_exit in main, the state is Z although the other threads keep working.
func TestAProcessRunsUntilItsLastThreadHasEnded(t *testing.T) {
	t.Parallel()
	for threads, zombie := range map[int]bool{1: true, 2: false} {
		zeros := strings.Repeat(" 0", 14)
		q, ok := parseStat(fmt.Sprintf("7 (a) Z 2 3%s %d%s\n", zeros, threads, zeros))
		require.True(t, ok)
		require.Equal(t, zombie, q.zombie, "%d threads", threads)
	}
}

func TestOnlyARunningOrSleepingProcessIsInterruptible(t *testing.T) {
	t.Parallel()
	for state, want := range map[string]bool{"R": true, "S": true, "D": false, "T": false, "Z": false} {
		q, ok := parseStat("7 (a) " + state + strings.Repeat(" 0", 31) + "\n")
		require.True(t, ok)
		require.Equal(t, want, q.interruptible, state)
	}
}
