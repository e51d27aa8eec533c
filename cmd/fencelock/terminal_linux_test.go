package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

// console is a shell with its own pseudo-terminal, as a user has it.
type console struct {
	t       *testing.T
	cmd     *exec.Cmd
	keys    *os.File
	mu      sync.Mutex
	printed strings.Builder
}

// console starts bash. If the arguments contain no script, it is interactive. In both cases, "fencelock"
// runs the command, and $RUN is "fencelock run" with the options for the lock x.
func (p place) console(args ...string) *console {
	t := p.t
	t.Helper()
	bash := testserver.Binary(t, "install bash", "bash")
	dir := t.TempDir()
	self, err := os.Executable()
	require.NoError(t, err)
	require.NoError(t, os.Symlink(self, filepath.Join(dir, "fencelock")))

	keys, err := os.OpenFile("/dev/ptmx", os.O_RDWR|syscall.O_NOCTTY, 0)
	require.NoError(t, err)
	raw, err := keys.SyscallConn()
	require.NoError(t, err)
	var number uint32
	require.NoError(t, raw.Control(func(fd uintptr) {
		require.NoError(t, unix.IoctlSetPointerInt(int(fd), unix.TIOCSPTLCK, 0))
		number, err = unix.IoctlGetUint32(int(fd), unix.TIOCGPTN)
		require.NoError(t, err)
	}))
	tty, err := os.OpenFile(fmt.Sprintf("/dev/pts/%d", number), os.O_RDWR|syscall.O_NOCTTY, 0)
	require.NoError(t, err)
	defer tty.Close()

	c := &console{t: t, cmd: exec.Command(bash, append([]string{"--norc", "--noprofile"}, args...)...), keys: keys}
	c.cmd.Env = append(os.Environ(), mainEnv+"=1", "GORACE=atexit_sleep_ms=0", "PS1=> ", "HISTFILE=", "PATH="+dir+":"+os.Getenv("PATH"),
		"RUN=fencelock run --name x --prefix "+p.prefix)
	c.cmd.Env = append(c.cmd.Env, p.env...)
	c.cmd.Stdin, c.cmd.Stdout, c.cmd.Stderr = tty, tty, tty
	c.cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	require.NoError(t, c.cmd.Start())
	read := make(chan struct{})
	go func() {
		defer close(read)
		buffer := make([]byte, 4096)
		for {
			n, err := keys.Read(buffer)
			c.mu.Lock()
			c.printed.Write(buffer[:n])
			c.mu.Unlock()
			if err != nil { // EIO: nobody uses the terminal any more
				return
			}
		}
	}()
	t.Cleanup(func() {
		_ = c.cmd.Process.Kill()
		_ = c.cmd.Wait()
		_ = keys.Close() // hangs up: what still runs gets SIGHUP
		<-read
		if t.Failed() {
			t.Logf("the terminal shows:\n%s", c.text())
		}
	})
	return c
}

func (c *console) text() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return strings.ReplaceAll(c.printed.String(), "\r\n", "\n")
}

// see waits until the terminal shows a line that ends so.
func (c *console) see(line string) {
	c.t.Helper()
	testlock.Eventually(c.t, func() bool { return strings.Contains(c.text(), line+"\n") }, fmt.Sprintf("the terminal shows the line %q", line))
}

// number waits until the terminal shows a number after the text.
func (c *console) number(after string) (n int) {
	c.t.Helper()
	testlock.Eventually(c.t, func() bool {
		_, line, _ := strings.Cut(c.text(), after)
		line, _, complete := strings.Cut(line, "\n")
		_, err := fmt.Sscan(line, &n)
		return complete && err == nil
	}, fmt.Sprintf("the terminal shows a number after %q", after))
	return n
}

func (c *console) press(keys string) {
	c.t.Helper()
	_, err := c.keys.WriteString(keys)
	require.NoError(c.t, err)
}

const ctrlC, ctrlZ = "\x03", "\x1a"

func TestAScriptCanReadFromItsTerminalAfterwards(t *testing.T) {
	t.Parallel()
	c := somewhere(t).console("-c", `$RUN -- true; echo ready; read answer; echo "got $answer"`)
	c.see("ready")
	c.press("yes\n")
	c.see("got yes")
}

// As ssh and sudo do.
func TestAProgramCanAskOnTheTerminal(t *testing.T) {
	t.Parallel()
	c := somewhere(t).console("-c", `$RUN -- sh -c 'echo ready; read answer </dev/tty; echo "got $answer"' </dev/null`)
	c.see("ready")
	c.press("yes\n")
	c.see("got yes")
}

// As less does.
func TestTheNextProgramInAPipeCanReadFromTheTerminal(t *testing.T) {
	t.Parallel()
	c := somewhere(t).console("-c", `$RUN -- echo text | sh -c 'read line; echo "line: $line"; read answer </dev/tty; echo "got $answer"'`)
	c.see("line: text")
	c.press("yes\n")
	c.see("got yes")
}

// Many programs take a second Ctrl-C as an order to end at once. The test is not parallel, because
// it signals every fencelock below this process.
func TestCtrlCReachesTheProgramOnce(t *testing.T) {
	c := somewhere(t).console("-c", `$RUN -- bash -c 'n=0; trap "n=\$((n+1)); echo interrupted" INT; trap "echo \$n times; exit" TERM; echo ready
		while :; do sleep 0.1; done'; echo "code $?"`)
	c.see("ready")
	c.press(ctrlC)
	c.see("interrupted")
	for _, pid := range pids(descendants()) {
		name, _ := os.ReadFile(fmt.Sprintf("/proc/%d/comm", pid))
		if strings.TrimSpace(string(name)) == "fencelock" {
			require.NoError(t, syscall.Kill(pid, syscall.SIGTERM)) // arrives after the first signal
		}
	}
	c.see("1 times")
}

// A script's background ignores Ctrl-C.
func TestASecondCtrlCEndsTheLeftovers(t *testing.T) {
	t.Parallel()
	p := somewhere(t)
	c := p.console("-c", `$RUN --linger 1ms --grace 1ms -- sh -c 'trap "exit 3" INT
		sh -c "echo pid \$\$; exec sleep 60" & wait'; echo "code $?"`)
	pid := c.number("pid ")
	c.press(ctrlC)
	c.see(fmt.Sprintf("sleep[%d]; another signal stops them", pid))
	require.Never(t, func() bool { return !running(pid) }, time.Second/2, time.Second/10)
	require.True(t, p.status().Held)
	c.press(ctrlC)
	c.see("code 3")
	require.False(t, running(pid))
}

func TestASignalOnATerminalReachesTheProgramOnce(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		launcher string
		send     func(c *console, fencelock int) error
	}{
		"INT to fencelock": {`exec sh -c "$PLANNER"`, func(_ *console, pid int) error {
			return unix.Kill(pid, unix.SIGINT)
		}},
		"HUP to its group": {`exec sh -c "$PLANNER"`, func(_ *console, pid int) error {
			return unix.Kill(-pid, unix.SIGHUP)
		}},
		"Ctrl-C behind a script":  {`sh -c "$PLANNER"; echo next`, pressCtrlC},
		"Ctrl-C in another group": {`exec perl -e 'setpgrp; exec @ARGV' sh -c "$PLANNER"`, pressCtrlC},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if strings.Contains(c.launcher, "perl") {
				testserver.Binary(t, "install perl", "perl")
			}
			p, goOn := somewhere(t).withPlanner()
			p.env = append(p.env, "HELPER=env --ignore-signal=HUP")
			console := p.console("-c", `echo "fencelock $$"; exec $RUN -- sh -c "$0"`, c.launcher)
			pid := console.number("fencelock ")
			console.see("ready")
			require.NoError(t, c.send(console, pid))
			console.see("told")
			require.NoError(t, unix.Kill(pid, unix.SIGUSR2)) // it arrives after a repeated signal
			if strings.HasPrefix(c.launcher, "exec ") {
				console.see("synced")
			} else {
				testlock.Eventually(t, func() bool { return strings.Contains(console.text(), "the lock stays") }, "it waits")
			}
			goOn()
			console.see("signals: 1, the helper lives")
		})
	}
}

func pressCtrlC(c *console, _ int) error {
	c.press(ctrlC)
	return nil
}

func TestCtrlZAndCtrlCWhileTheLockStaysForALeftover(t *testing.T) {
	t.Parallel()
	p := somewhere(t)
	c := p.console("-i")
	c.press("$RUN --ttl 1h --grace 1ms -- sh -c 'sleep 60 & echo left\\ pid\\ $!'\n")
	pid := c.number("left pid ")
	c.see(fmt.Sprintf("[%d]", pid))
	c.press(ctrlZ)
	testlock.Eventually(t, func() bool { return strings.Contains(c.text(), "Stopped") }, "the shell has noticed")
	testlock.Eventually(t, func() bool { return stopped(pid) }, "the leftover has stopped")
	require.True(t, p.status().Held)
	c.press("fg\n")
	testlock.Eventually(t, func() bool { return !stopped(pid) }, "the leftover continues")
	c.press(ctrlC)
	c.see("another signal stops them")
	c.press(ctrlC)
	testlock.Eventually(t, func() bool { return !p.status().Held }, "the lock is released")
	require.False(t, running(pid))
}

// As under "ssh -t", fencelock leads the session. So the terminal's HUP does not reach its group.
func TestLingerCountsAfterTheTerminalHasClosed(t *testing.T) {
	t.Parallel()
	p := somewhere(t)
	c := p.console("-c", `exec $RUN --linger 1ms -- sh -c 'sh -c "echo pid \$\$; exec sleep 600"; echo next'`)
	pid := c.number("pid ")
	killLater(t, pid)
	require.NoError(t, c.keys.Close())
	testlock.Eventually(t, func() bool { return !p.status().Held }, "the lock is free")
	require.False(t, running(pid))
}

// uploadScript is a pipeline that stores a row when the file $GO_ON exists.
const uploadScript = `
	$nohup sh -c 'echo; until [ -e "$GO_ON" ]; do sleep 0.05; done; echo row' </dev/null |
	$nohup sh -c 'read first; echo ready >/dev/tty; exec cat' >"$GO_DIR/upload" & wait; wait`

// upload is uploadScript under a fencelock whose --linger would kill it at once.
type upload struct {
	*console
	place     place
	fencelock int
	files     desk
	goOn      func()
}

// startUpload runs the command line of fencelock as "$@" of the launcher, which leads the session.
// The job's script begins with prelude.
func startUpload(t *testing.T, launcher, prelude string) upload {
	t.Helper()
	p, goOn := somewhere(t).withPlanner()
	files := newDesk(t)
	p.env = append(p.env, "GO_DIR="+files.dir)
	c := p.console("-c", launcher, "bash", "sh", "-c",
		`echo "fencelock $$"; exec $RUN --linger 1ms --grace 1ms -- sh -c "$0" 2>"$GO_DIR/log"`,
		prelude+uploadScript)
	u := upload{c, p, c.number("fencelock "), files, goOn}
	killLater(t, u.fencelock)
	c.see("ready")
	return u
}

func (u upload) awaitLog(text string) {
	u.t.Helper()
	logged := func() bool { return strings.Contains(u.files.read("log"), text) }
	testlock.Eventually(u.t, logged, "the log says "+text)
}

// requireFinishes checks that the upload keeps the lock after its script has ended.
func (u upload) requireFinishes() {
	u.t.Helper()
	u.awaitLog("the lock stays")
	require.Never(u.t, func() bool { return !running(u.fencelock) }, time.Second/2, time.Second/10)
	require.True(u.t, u.place.status().Held)
	u.goOn()
	testlock.Eventually(u.t, func() bool { return !running(u.fencelock) }, "it has ended")
	require.Equal(u.t, "row\n", u.files.read("upload"))
}

func TestAJobThatSurvivesItsTerminalFinishesItsUploadAfterTERM(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ launcher, prelude string }{
		"fencelock leads the session": {`exec "$@"`, "nohup="},
		"its group gets the HUP":      {`"$@"; echo next`, "nohup=nohup"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			u := startUpload(t, c.launcher, c.prelude+`; trap 'echo survived >&2' HUP`)
			require.NoError(t, u.keys.Close())
			u.awaitLog("survived")
			require.NoError(t, unix.Kill(u.fencelock, unix.SIGTERM))
			u.requireFinishes()
		})
	}
}

func TestAnUploadUnderNohupFinishesAfterTheTerminalHasClosed(t *testing.T) {
	t.Parallel()
	const poll = `until [ -e "$GO_ON" ]; do sleep 0.05; done & `
	for name, prelude := range map[string]string{"alone": "", "beside another process": poll} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			u := startUpload(t, `exec "$@"`, prelude+"nohup=nohup")
			require.NoError(t, u.keys.Close())
			u.requireFinishes()
		})
	}
}

// timeout has a process group of its own, which no HUP of the terminal would reach.
func TestAnUploadUnderTimeoutFinishesAfterTheTerminalHasClosed(t *testing.T) {
	t.Parallel()
	u := startUpload(t, `exec "$@"`, `nohup="timeout 600"`)
	require.NoError(t, u.keys.Close())
	u.requireFinishes()
}

func TestAnUploadFinishesAfterAHUPWhileTheTerminalIsOpen(t *testing.T) {
	t.Parallel()
	u := startUpload(t, `exec "$@"`, "nohup=")
	require.NoError(t, unix.Kill(u.fencelock, unix.SIGHUP))
	u.requireFinishes()
}

func TestAProgramOnATerminalCanLeaveADaemon(t *testing.T) {
	t.Parallel()
	c := somewhere(t).console("-c", `$RUN -- sh -c 'setsid sleep 60 <&- >&- 2>&- & echo "pid $!"'; echo "code $?"`)
	pid := c.number("pid ")
	killLater(t, pid)
	c.see("code 0")
	require.True(t, running(pid))
}

func TestCtrlCEndsTheScriptToo(t *testing.T) {
	t.Parallel()
	p := somewhere(t)
	c := p.console("-c", `$RUN -- sh -c 'echo ready; exec sleep 60'; echo "the script goes on"`)
	c.see("ready")
	c.press(ctrlC)
	_ = c.cmd.Wait()
	require.NotContains(t, c.text(), "the script goes on")
	require.False(t, p.status().Held)
}

func TestCtrlZ(t *testing.T) {
	t.Parallel()
	c := somewhere(t).console("-i")
	c.press("$RUN -- sh -c 'echo job pid\\ $$; read answer; echo \"got $answer\"'\n")
	job := c.number("job pid ")
	c.press(ctrlZ)
	testlock.Eventually(t, func() bool { return strings.Contains(c.text(), "Stopped") }, "the shell has noticed")
	// The shell sees only fencelock stop. Until the job has stopped too, it would read our keys.
	testlock.Eventually(t, func() bool {
		stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", job))
		return strings.Contains(string(stat), ") T ")
	}, "the job has stopped")
	c.press("fg\n")
	c.press("yes\n")
	c.see("got yes")
}

// The shell and the other programs in a pipe belong to the same group as the program. They must not be signalled.
func TestALossOnATerminalEndsOnlyTheJob(t *testing.T) {
	t.Parallel()
	p := somewhere(t).renewing()
	c := p.console("-c", `trap 'echo "the shell was signalled"' TERM
		$RUN --ttl 1h --grace 100ms -- sh -c 'trap "" TERM; sleep 60 & echo "pid $!"; echo ready; wait' | (trap 'echo "the pipe was signalled"' TERM; cat)
		echo "code ${PIPESTATUS[0]}"`)
	c.see("ready")
	pid := c.number("pid ")
	require.True(t, running(pid))
	p.steal()
	c.see(fmt.Sprintf("code %d", exitLost))
	require.False(t, running(pid))
	require.NotContains(t, c.text(), "signalled")
}

func TestNothingOutlivesAFencelockThatIsKilledOnATerminal(t *testing.T) {
	t.Parallel()
	c := somewhere(t).console("-c", `$RUN -- sh -c 'sleep 60 & echo "pid $!"; echo ready; wait' & echo "fencelock $!"; wait $!; echo "code $?"`)
	c.see("ready")
	job, fencelock := c.number("pid "), c.number("fencelock ")
	require.True(t, running(job))
	require.NoError(t, syscall.Kill(fencelock, syscall.SIGKILL))
	c.see("code 137")
	testlock.Eventually(t, func() bool { return !running(job) }, "it was killed")
}

// awaitGuard begins a script. It waits until the guard ignores TSTP, TTIN and TTOU (0x380000),
// which the guard does only after it has started the program.
const awaitGuard = `until grep -q "^SigIgn:.*[37bf][89a-f]....$" /proc/$PPID/status; ` +
	`do sleep 0.01; done; `

// Ctrl-Z does not reach a program that has left its process group.
func TestAProgramThatCtrlZMissesPausesAtExpiry(t *testing.T) {
	t.Parallel()
	p := somewhere(t)
	c := p.console("-i")
	c.press("$RUN --ttl " + shortTTL + " -- setsid -w sh -c '" + awaitGuard +
		"echo job pid\\ $$; exec sleep 60'\n")
	pid := c.number("job pid ")
	c.press(ctrlZ)
	testlock.Eventually(t, func() bool { return stopped(pid) }, "the guard has paused it")
	p.awaitExpiry()
	c.press("fg\n")
	testlock.Eventually(t, func() bool { return !running(pid) }, "fencelock has stopped it")
}

// The kernel stops our whole group if one of its processes reads in the background.
func TestAJobThatReadsInTheBackgroundPausesAtExpiry(t *testing.T) {
	t.Parallel()
	c := somewhere(t).console("-i")
	c.press("$RUN --ttl " + shortTTL + ` -- sh -c '` + awaitGuard +
		`setsid sh -c "echo \$\$; exec sleep 60" |` +
		` (read pid; echo job pid\ $pid; read answer </dev/tty)' &` + "\n")
	pid := c.number("job pid ")
	killLater(t, pid)
	testlock.Eventually(t, func() bool { return stopped(pid) }, "the guard has paused it")
}

// A shell ignores Ctrl-Z inside $(...), where it would wait forever for a stopped program.
func TestTheProgramInheritsThatCtrlZIsIgnored(t *testing.T) {
	t.Parallel()
	c := somewhere(t).console("-i")
	c.press("bash --norc -i\n") // Ctrl-Z never stops the group of a session's first shell
	c.press(`answer=$($RUN -- sh -c 'echo job\ ready >&2; read answer; echo $answer'); echo "got $answer"` + "\n")
	c.see("job ready")
	c.press(ctrlZ + "yes\n")
	c.see("got yes")
}
