package main

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/mem"
)

// A job that does not listen is killed, and so is what it has started, even if it
// ends itself.
func TestALossEndsTheWholeGroup(t *testing.T) {
	t.Parallel()
	for name, text := range map[string]string{
		"ignores TERM":               `trap '' TERM; echo $$; ` + idle,
		"child that ignores SIGTERM": `(trap '' TERM; echo $$; ` + idle + `) & wait`,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := somewhere(t).renewing()
			c := p.fence(append([]string{"run", "--ttl", "1h", "--grace", "200ms"}, script(text)...)...)
			var group int
			require.NoError(t, json.Unmarshal([]byte(c.line()), &group))
			p.steal()
			code, _, _ := c.wait()
			require.Equal(t, exitLost, code)
			testlock.Eventually(t, func() bool { return !alive(group) }, "nobody of the group is left")
		})
	}
}

// alive reports whether anybody of a process group is there who is not a zombie,
// which only its parent can help.
func alive(group int) bool {
	files, _ := filepath.Glob("/proc/[0-9]*/stat")
	for _, file := range files {
		text, _ := os.ReadFile(file)
		var state rune
		var parent, g int
		// The command's name may have blanks and brackets in it.
		_, err := fmt.Sscanf(string(text[bytes.LastIndexByte(text, ')')+1:]), " %c %d %d", &state, &parent, &g)
		if err == nil && g == group && state != 'Z' {
			return true
		}
	}
	return false
}

// A fencelock in another one's job: the program sees one lock, its own. (A shell would
// hide the other.)
func TestAJobSeesOneLock(t *testing.T) {
	t.Setenv("FENCELOCK_NAME", "the outer one's")
	p := somewhere(t)
	code, stdout, stderr := p.fence("run", "--", "cat", "/proc/self/environ").wait()
	require.Zero(t, code, stderr)
	var names []string
	for v := range strings.SplitSeq(stdout, "\x00") {
		if name, ok := strings.CutPrefix(v, "FENCELOCK_NAME="); ok {
			names = append(names, name)
		}
	}
	require.Equal(t, []string{"x"}, names)
}

// TERM ends a shell at once, although the program that it has called is still working.
func TestTheLockIsHeldUntilEverythingHasEndedAfterASignal(t *testing.T) {
	t.Parallel()
	p := somewhere(t)
	c := p.job(`sh -c 'trap "" TERM; echo $$; exec sleep 60'; true`)
	pid := number(t, c.line())
	c.signal(syscall.SIGTERM)
	c.says("the lock stays")
	require.True(t, p.status().Held)
	require.NoError(t, syscall.Kill(pid, syscall.SIGKILL))
	code, _, _ := c.wait()
	require.Equal(t, 128+15, code)
	require.False(t, p.status().Held)
}

func TestNothingOutlivesAProgramThatASignalHasEnded(t *testing.T) {
	t.Parallel()
	for _, s := range []syscall.Signal{syscall.SIGUSR1, syscall.SIGTERM} {
		t.Run(s.String(), func(t *testing.T) {
			t.Parallel()
			c := somewhere(t).job(`trap 'exit 7' TERM
				(trap '' TERM USR1 HUP; sh -c 'echo $PPID'; exec sleep 60 >/dev/null 2>&1) & wait`,
				"--linger", "1s", "--grace", "200ms")
			pid := number(t, c.line())
			c.signalGroup(s)
			code, _, _ := c.wait()
			require.Equal(t, exitMaxHold, code)
			require.False(t, running(pid))
		})
	}
}

// If somebody kills fencelock, nothing must go on without the lock.
func TestNothingOutlivesAKilledFencelock(t *testing.T) {
	t.Parallel()
	for name, text := range map[string]string{
		"program":         `echo $$; exec sleep 60`,
		"child":           `sleep 60 & echo $!; wait`,
		"orphan":          `sh -c 'sleep 60 & echo $!'; exec sleep 60`,
		"another session": `setsid sh -c 'echo $$; exec sleep 60' & wait`,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := somewhere(t).fence(append([]string{"run"}, script(text)...)...)
			pid := number(t, c.line())
			require.True(t, running(pid))
			c.signal(syscall.SIGKILL)
			testlock.Eventually(t, func() bool { return !running(pid) }, "it was killed")
		})
	}
}

// The guard is a process of fencelock, too, and somebody may kill it alone.
func TestNothingOutlivesAKilledGuard(t *testing.T) {
	t.Parallel()
	p := somewhere(t)
	self, err := os.Executable()
	require.NoError(t, err)
	// The shell becomes fencelock, so the first process is a child of fencelock that does not belong to the job.
	c := execute(t, p.env, "/bin/sh", "-c", `sleep 60 & echo $!; exec "$@"`, "sh",
		self, "run", "--name", "x", "--prefix", p.prefix, "--", "sh", "-c", `sh -c 'sleep 60 >/dev/null & echo $!'; echo $PPID; exec sleep 60`)
	other, orphan, guard := number(t, c.line()), number(t, c.line()), number(t, c.line())
	defer syscall.Kill(other, syscall.SIGKILL)
	require.NoError(t, syscall.Kill(guard, syscall.SIGKILL))
	testlock.Eventually(t, func() bool { return !p.status().Held }, "the lock is released")
	require.False(t, running(orphan))
	require.True(t, running(other))
	require.NoError(t, syscall.Kill(other, syscall.SIGKILL)) // it has our standard output
	code, _, _ := c.wait()
	require.Equal(t, 128+9, code)
}

// A program can leave its group. That does not mean that it may work without the lock.
func TestALossEndsEverythingThatTheProgramHasStarted(t *testing.T) {
	t.Parallel()
	p := somewhere(t).renewing()
	c := p.fence(append([]string{"run", "--ttl", "1h"}, script(`setsid sh -c 'echo $$; exec sleep 60' & wait`)...)...)
	pid := number(t, c.line())
	p.steal()
	code, _, _ := c.wait()
	require.Equal(t, exitLost, code)
	require.False(t, running(pid))
}

func number(t *testing.T, line string) (n int) {
	t.Helper()
	require.NoError(t, json.Unmarshal([]byte(line), &n))
	return n
}

// running reports whether a process runs. A zombie does not: only its parent can remove it.
func running(pid int) bool {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	return err == nil && !bytes.HasPrefix(text[bytes.LastIndexByte(text, ')')+1:], []byte(" Z"))
}

// In a container, orphans become children of process 1, which must collect them.
func TestProcess1(t *testing.T) {
	t.Parallel()
	unshare := testserver.Binary(t, "install util-linux", "unshare")
	for name, options := range map[string][]string{
		"container":                 {"--pid", "--fork", "--kill-child", "--mount-proc"},
		"another namespace's /proc": {"--pid", "--fork", "--kill-child"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if out, err := exec.Command(unshare, append(options, "true")...).CombinedOutput(); err != nil {
				t.Skipf("this user cannot create a PID namespace: %s", out)
			}
			p := somewhere(t).renewing()
			self, err := os.Executable()
			require.NoError(t, err)
			start := func(text string, more ...string) *command {
				args := slices.Concat(options, []string{self, "run", "--name", "x", "--prefix", p.prefix}, more, script(text))
				return execute(t, p.env, unshare, args...)
			}
			code, stdout, stderr := start(`trap 'echo told; exit 7' TERM; kill -TERM 1; ` + idle).wait()
			require.Equal(t, 7, code, stderr)
			require.Equal(t, "told\n", stdout)

			c := start(`exec 2>/dev/null; trap '' TERM; echo ready; `+idle, "--ttl", "1h", "--grace", "100ms")
			require.Equal(t, "ready", c.line())
			p.steal()
			code, _, stderr = c.wait()
			require.Equal(t, exitLost, code, stderr)

			code, _, _ = start(`kill -INT $$`).wait()
			require.Equal(t, 128+2, code)

			// When process 1 exits, the kernel kills all others. So it must wait for a pipeline.
			code, stdout, stderr = start(`(kill -TERM 1; sleep 1; echo whole) | cat; echo next`).wait()
			require.Equal(t, 128+15, code, stderr)
			require.Equal(t, "whole\n", stdout)

			if name == "container" {
				code, stdout, stderr = start(`sh -c 'trap "sleep 0.3; echo cleaned up; exit" TERM; kill -TERM 1
					` + idle + `'; echo next`).wait()
				require.Equal(t, 128+15, code, stderr)
				require.Equal(t, "cleaned up\n", stdout)

				code, stdout, stderr = start(`(sleep 0.3; echo stored) &`).wait()
				require.Zero(t, code, stderr)
				require.Equal(t, "stored\n", stdout)
			}
		})
	}
}

func TestOrphansAreCollected(t *testing.T) {
	t.Parallel()
	p := somewhere(t)
	c := p.fence(append([]string{"run"}, script(`trap 'exit 7' USR1; sh -c 'sleep 0.05 & echo $!'; `+idle)...)...)
	orphan := c.line()
	testlock.Eventually(t, func() bool {
		_, err := os.Stat("/proc/" + orphan)
		return os.IsNotExist(err)
	}, fmt.Sprintf("the orphan %s is gone, not a zombie", orphan))
	c.signal(syscall.SIGUSR1)
	code, _, _ := c.wait()
	require.Equal(t, 7, code)
}

// Word of a renewal can reach the guard after the deadline that it knows.
func TestALateRenewalOnlyPausesTheJob(t *testing.T) {
	t.Parallel()
	self, err := os.Executable()
	require.NoError(t, err)
	sockets, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0)
	require.NoError(t, err)
	ours, theirs := os.NewFile(uintptr(sockets[0]), "ours"), os.NewFile(uintptr(sockets[1]), "theirs")
	guard := &exec.Cmd{
		Path: self, Args: []string{guardName, "3", "1ms", "sh", "-c", "echo $$; exec sleep 60"},
		Env: append(os.Environ(), mainEnv+"=1"), ExtraFiles: []*os.File{theirs},
	}
	out, err := guard.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, guard.Start())
	defer func() { _, _, _ = ours.Close(), theirs.Close(), guard.Wait() }()
	var pid int
	_, err = fmt.Fscan(out, &pid)
	require.NoError(t, err)

	require.NoError(t, binary.Write(ours, binary.NativeEndian, order{heartbeat, time.Millisecond}))
	testlock.Eventually(t, func() bool { return stopped(pid) }, "it is paused")
	require.NoError(t, binary.Write(ours, binary.NativeEndian, order{heartbeat, time.Hour}))
	testlock.Eventually(t, func() bool { return !stopped(pid) }, "it continues")
	require.True(t, running(pid))
}

// awaitExpiry returns once the server has let the lock expire. The guard pauses a job sooner if it
// has not heard of the last renewal, and such a job rightly continues with fencelock.
func (p place) awaitExpiry() {
	p.t.Helper()
	testlock.Eventually(p.t, func() bool { return !p.status().Held }, "the lock expires")
}

func TestTheGuardHearsOfEachRenewal(t *testing.T) {
	t.Parallel()
	renewed := make(chan struct{}, 1)
	l, err := mem.New(mem.NewServer(), observe(new(output), renewed))
	lock, err := testlock.Open(t, l, err).Acquire(t.Context(), "x", fencelock.TTL(time.Hour))
	require.NoError(t, err)
	orders, socket, err := os.Pipe()
	require.NoError(t, err)
	defer func() { _, _ = orders.Close(), socket.Close() }()
	helper, err := os.FindProcess(sleeper(t))
	require.NoError(t, err)
	j := &job{lock: lock, socket: socket, witness: &witness{process: helper}}
	defer j.forward(nil, renewed)()

	const n = 30 // the regular heartbeats would need as many seconds
	require.NoError(t, orders.SetReadDeadline(time.Now().Add(n*time.Second/2)))
	for range n {
		lease.RenewNow(lock)
		require.NoError(t, binary.Read(orders, binary.NativeEndian, new(order)))
	}
}

// Each renewal sends the guard a message, which must not keep a signal from the job.
func TestFrequentRenewalsDisturbNoJob(t *testing.T) {
	t.Parallel()
	p := somewhere(t).renewing()
	c := p.job(`trap 'exit 7' TERM; sleep 0.5; echo ready; `+idle, "--ttl", "1h")
	require.Equal(t, "ready", c.line())
	c.signal(syscall.SIGTERM)
	code, stdout, stderr := c.wait()
	require.Equal(t, 7, code, stderr)
	require.Empty(t, stdout)
}

func TestTheJobPausesAtExpiryWhileFencelockIsStopped(t *testing.T) {
	t.Parallel()
	p := somewhere(t)
	c := p.job(`echo $$; exec sleep 60`, "--ttl", shortTTL)
	pid := number(t, c.line())
	c.signal(syscall.SIGSTOP)
	testlock.Eventually(t, func() bool { return stopped(pid) }, "the guard has paused it")
	p.awaitExpiry()
	c.signal(syscall.SIGCONT)
	code, _, _ := c.wait()
	require.Equal(t, exitLost, code)
}

func TestAJobInItsGracePausesAtExpiryWhileFencelockIsStopped(t *testing.T) {
	t.Parallel()
	c := somewhere(t).job(`trap exit USR1; sh -c 'trap "echo told" TERM; echo $$; `+idle+`; `+idle+`' & wait`,
		"--ttl", shortTTL, "--linger", "1ms", "--grace", "1h")
	pid := number(t, c.line())
	c.signal(syscall.SIGUSR1)
	require.Equal(t, "told", c.line())
	c.signal(syscall.SIGSTOP)
	testlock.Eventually(t, func() bool { return stopped(pid) }, "the guard has paused it")
}

func TestAJobHasItsGraceAfterALoss(t *testing.T) {
	t.Parallel()
	p := somewhere(t).renewing()
	c := p.job(`trap 'sleep 1.5; echo cleaned up; exit' TERM; echo ready; `+idle, "--ttl", "1h", "--grace", "20s")
	require.Equal(t, "ready", c.line())
	p.steal()
	code, stdout, _ := c.wait()
	require.Equal(t, exitLost, code)
	require.Equal(t, "cleaned up\n", stdout)
}

// When the guard continues, the deadline that it knows has passed, although the lock is held.
func TestASuspendedGuardEndsNoJobWhoseLockIsHeld(t *testing.T) {
	t.Parallel()
	ttl, err := time.ParseDuration(shortTTL)
	require.NoError(t, err)
	p, goOn := somewhere(t).withPlanner()
	jobs, guards := make([]*command, 8), make([]int, 8) // select chooses at random
	for i := range jobs {
		own := p
		own.prefix += fmt.Sprint(i)
		jobs[i] = own.job(`echo $PPID; until [ -e "$GO_ON" ]; do sleep 0.2; done; echo done`, "--ttl", shortTTL)
		guards[i] = number(t, jobs[i].line())
		killLater(t, guards[i])
	}
	send(guards, syscall.SIGSTOP)
	time.Sleep(ttl)
	send(guards, syscall.SIGCONT)
	goOn()
	for _, c := range jobs {
		code, stdout, stderr := c.wait()
		require.Zero(t, code, stderr)
		require.Equal(t, "done\n", stdout)
	}
}

// The guard learns of the expiry and of the program's end at once, and in either order.
func TestADaemonDoesNotStayPaused(t *testing.T) {
	t.Parallel()
	p, goOn := somewhere(t).withPlanner()
	const n = 8
	programs, guards, daemons := make([]int, n), make([]int, n), make([]int, n)
	jobs := make([]*command, n)
	for i := range jobs {
		own := p
		own.prefix += fmt.Sprint(i)
		jobs[i] = own.job(`echo $$; echo $PPID; setsid sh -c 'echo $$; exec sleep 60 >&- 2>&-' &
			until [ -e "$GO_ON" ]; do sleep 0.2; done`, "--ttl", shortTTL)
		programs[i], guards[i], daemons[i] = number(t, jobs[i].line()), number(t, jobs[i].line()), number(t, jobs[i].line())
		killLater(t, daemons[i])
		jobs[i].signal(syscall.SIGSTOP)
		require.NoError(t, syscall.Kill(guards[i], syscall.SIGSTOP))
	}
	goOn()
	ttl, err := time.ParseDuration(shortTTL)
	require.NoError(t, err)
	time.Sleep(ttl)
	testlock.Eventually(t, func() bool { return !slices.ContainsFunc(programs, running) }, "the programs have ended")
	send(guards, syscall.SIGCONT)
	testlock.Eventually(t, func() bool { return !slices.ContainsFunc(guards, running) }, "the guards have ended")
	require.False(t, slices.ContainsFunc(daemons, stopped))
}
