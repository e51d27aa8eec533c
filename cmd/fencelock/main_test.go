//go:build unix

package main

import (
	"bufio"
	"cmp"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/netfs"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/redis"
)

// mainEnv makes this binary the command.
const mainEnv = "FENCELOCK_TEST_MAIN"

// These variables tell the command where its service account is, and that all files are on NFS.
const podEnv, nfsEnv = "FENCELOCK_TEST_POD", "FENCELOCK_TEST_NFS"

func TestMain(m *testing.M) {
	// If the tests run in a pod, they must not find its cluster.
	serviceAccount = cmp.Or(os.Getenv(podEnv), os.DevNull)
	if os.Getenv(podEnv) == "" {
		_ = os.Unsetenv("KUBERNETES_SERVICE_HOST")
		_ = os.Unsetenv("KUBERNETES_SERVICE_PORT")
	}
	if os.Getenv(nfsEnv) != "" {
		netfs.Of = func(string) (string, error) { return "NFS", nil }
	}
	if os.Getenv(renewEnv) != "" {
		renewOften()
	}
	if os.Getenv(mainEnv) != "" || os.Args[0] == guardName || os.Args[0] == witnessName {
		_ = os.Unsetenv(mainEnv)
		main()
	}
	signal.Notify(make(chan os.Signal, 1), syscall.SIGHUP) // under nohup, what is started here would ignore it

	if signal.Ignored(syscall.SIGINT) { // likewise if a script starts the tests in the background
		signal.Notify(make(chan os.Signal, 1), syscall.SIGINT)
	}
	// The tests mostly wait, so more of them run at once than there are cores. -parallel overrides it.
	if err := flag.Set("test.parallel", "8"); err != nil {
		panic(err)
	}
	testserver.Main(m)
}

// patience is for a busy machine.
const patience = 30 * time.Second

// shortTTL lets fencelock notice a loss soon. The lock still survives if a busy machine delays a renewal by two seconds.
const shortTTL = "3s"

// nobody returns an address that refuses connections. The test owns the port, so no server can take it.
func nobody(t *testing.T) string {
	t.Helper()
	syscall.ForkLock.RLock()
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM, 0)
	syscall.CloseOnExec(fd)
	syscall.ForkLock.RUnlock()
	require.NoError(t, err)
	t.Cleanup(func() { _ = syscall.Close(fd) })
	require.NoError(t, syscall.Bind(fd, &syscall.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}}))
	bound, err := syscall.Getsockname(fd)
	require.NoError(t, err)
	return fmt.Sprintf("127.0.0.1:%d", bound.(*syscall.SockaddrInet4).Port)
}

// atNobody replaces NOBODY, NOBODY2 and NOBODY3 in a URL by addresses that refuse connections.
func atNobody(t *testing.T, url string) string {
	return strings.NewReplacer("NOBODY2", nobody(t), "NOBODY3", nobody(t), "NOBODY", nobody(t)).Replace(url)
}

// command is a running fencelock.
type command struct {
	t   *testing.T
	cmd *exec.Cmd
	out *bufio.Reader // the job's standard output
	err lockedBuffer
}

// lockedBuffer can be read while a command writes to it.
type lockedBuffer struct {
	mu   sync.Mutex
	text strings.Builder
}

func (b *lockedBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(p)
}

func (b *lockedBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.String()
}

// fence starts a fencelock with an environment of its own.
func fence(t *testing.T, env []string, args ...string) *command {
	t.Helper()
	self, err := os.Executable()
	require.NoError(t, err)
	return execute(t, env, self, args...)
}

// execute starts a program that may start a fencelock.
func execute(t *testing.T, env []string, path string, args ...string) *command {
	t.Helper()
	c := &command{t: t, cmd: exec.Command(path, args...)}
	c.cmd.Env = append(os.Environ(), mainEnv+"=1", "GORACE=atexit_sleep_ms=0") // it would wait a second for late reports
	c.cmd.Env = append(c.cmd.Env, env...)
	c.cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // no terminal, even if the tests have one
	c.cmd.Stderr = &c.err
	stdout, err := c.cmd.StdoutPipe()
	require.NoError(t, err)
	c.out = bufio.NewReader(stdout)
	require.NoError(t, c.cmd.Start())
	t.Cleanup(func() {
		_ = c.cmd.Process.Kill()
		_ = c.cmd.Wait()
	})
	return c
}

// line waits for a line of the job's.
func (c *command) line() string {
	c.t.Helper()
	kill := time.AfterFunc(patience, func() { _ = c.cmd.Process.Kill() })
	defer kill.Stop()
	line, err := c.out.ReadString('\n')
	require.NoError(c.t, err, "a line of output, after it %s", line)
	return strings.TrimSuffix(line, "\n")
}

func (c *command) signal(s syscall.Signal) {
	c.t.Helper()
	require.NoError(c.t, c.cmd.Process.Signal(s))
}

// wait waits for the end and returns the exit code, as a shell shows it, and what was printed on
// both outputs.
func (c *command) wait() (code int, stdout, stderr string) {
	c.t.Helper()
	kill := time.AfterFunc(patience, func() { _ = c.cmd.Process.Kill() })
	defer kill.Stop()
	var rest strings.Builder
	_, _ = c.out.WriteTo(&rest)
	err := c.cmd.Wait()
	var exited *exec.ExitError
	if err != nil && !errors.As(err, &exited) {
		require.NoError(c.t, err)
	}
	return exitCode(c.cmd.ProcessState.Sys().(syscall.WaitStatus)), rest.String(), c.err.String()
}

// place is a Redis with a name of the test's own.
type place struct {
	t      *testing.T
	server *testserver.Redis
	prefix string
	env    []string // of its commands
	*redis.Locker
}

func somewhere(t *testing.T) place {
	t.Helper()
	server, prefix := testserver.SharedRedis(t), testserver.Prefix(t)
	client := goredis.NewClient(&goredis.Options{Addr: server.Addr(), ReadTimeout: patience})
	t.Cleanup(func() { _ = client.Close() })
	l, err := redis.New(client, fencelock.Prefix(prefix))
	env := []string{"FENCELOCK_ON=" + patientRedis(server.Addr())}
	return place{t, server, prefix, env, testlock.Open(t, l, err)}
}

// patientRedis returns the URL of a Redis, with a read timeout that only a hang can reach.
func patientRedis(addr string) string {
	return "redis://" + addr + "?read_timeout=" + patience.String()
}

// renewing returns a place whose commands notice a loss soon, whatever their TTL.
func (p place) renewing() place {
	p.env = append([]string{renewEnv + "=1"}, p.env...)
	return p
}

// fence starts a fencelock for the name x. The arguments are the command, its
// options, and perhaps a job.
func (p place) fence(args ...string) *command {
	p.t.Helper()
	args = append([]string{args[0], "--name", "x", "--prefix", p.prefix}, args[1:]...)
	return fence(p.t, p.env, args...)
}

// idle is what a job does that waits for a signal, but not for ever.
const idle = "i=0; while [ $i -lt 600 ]; do sleep 0.1; i=$((i+1)); done"

// script is a job for a shell. It must set its traps before it prints anything: a
// test sends its signal as soon as it has read a line.
func script(text string) []string { return []string{"--", "/bin/sh", "-c", text} }

func (p place) status() fencelock.Status {
	p.t.Helper()
	s, err := p.Status(testlock.Long(p.t), "x")
	require.NoError(p.t, err)
	return s
}

// steal deletes the lock as an operator would.
func (p place) steal() { p.server.Do("DEL", p.prefix+"x") }

func TestTheJobKnowsItsLock(t *testing.T) {
	t.Parallel()
	p := somewhere(t)
	c := p.fence(append([]string{"run"}, script(`exec 2>/dev/null; trap 'exit 0' USR1; echo "$FENCELOCK_NAME $FENCELOCK_TOKEN"; `+idle)...)...)
	said := c.line()
	s := p.status()
	require.True(t, s.Held)
	require.Equal(t, "x "+s.Token.String(), said)
	c.signal(syscall.SIGUSR1)
	code, _, stderr := c.wait()
	require.Zero(t, code)
	require.Empty(t, stderr)
	require.False(t, p.status().Held, "released")
}

func TestTheJobsEndIsOurs(t *testing.T) {
	t.Parallel()
	p := somewhere(t)
	for text, want := range map[string]int{
		"exit 0": 0, "exit 1": 1, "exit 75": 75, "exit 255": 255, "kill -KILL $$": 128 + 9, "kill -TERM $$": 128 + 15,
	} {
		code, stdout, stderr := p.fence(append([]string{"run"}, script(text)...)...).wait()
		require.Equal(t, want, code, text)
		require.Empty(t, stdout+stderr)
	}
	before := p.status().Token
	for path, want := range map[string]int{"/no/such/program": exitNotFound, "no-such-program": exitNotFound, os.DevNull: exitNotRunnable} {
		code, _, stderr := p.fence("run", "--", path).wait()
		require.Equal(t, want, code, path)
		require.Contains(t, stderr, path)
	}
	require.Equal(t, before, p.status().Token, "the lock was not even asked for")
}

func TestSignalsBeforeTheGrant(t *testing.T) {
	t.Parallel()
	for _, s := range []syscall.Signal{syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP, syscall.SIGQUIT} {
		t.Run(s.String(), func(t *testing.T) {
			t.Parallel()
			p := somewhere(t)
			lock := testlock.Acquire(t, p, "x")
			c := p.fence(append([]string{"run"}, script("echo ran")...)...)
			testlock.Eventually(t, func() bool { return p.status().Waiters == 1 }, "it waits")
			c.signal(syscall.SIGUSR1) // means nothing yet
			c.signal(s)
			code, stdout, _ := c.wait()
			require.Equal(t, 128+int(s), code)
			require.Empty(t, stdout, "the job did not run")
			testlock.Eventually(t, func() bool { return p.status().Waiters == 0 }, "it has left the queue")
			testlock.Release(t, lock)
		})
	}
}

func TestSignalsReachTheJob(t *testing.T) {
	t.Parallel()
	for s, name := range map[syscall.Signal]string{
		syscall.SIGTERM: "TERM", syscall.SIGINT: "INT", syscall.SIGHUP: "HUP", syscall.SIGQUIT: "QUIT", syscall.SIGUSR1: "USR1",
		syscall.SIGWINCH: "WINCH",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := somewhere(t)
			c := p.fence(append([]string{"run"}, script(`exec 2>/dev/null; trap 'echo heard; exit 3' `+name+`; echo ready; `+idle)...)...)
			require.Equal(t, "ready", c.line())
			c.signal(s)
			require.Equal(t, "heard", c.line())
			code, _, stderr := c.wait()
			require.Equal(t, 3, code, "the job's own code")
			require.Empty(t, stderr)
			require.False(t, p.status().Held)
		})
	}
	t.Run("one that the job does not catch", func(t *testing.T) {
		p := somewhere(t)
		c := p.fence(append([]string{"run"}, script(`echo ready; exec sleep 60`)...)...)
		require.Equal(t, "ready", c.line())
		c.signal(syscall.SIGTERM)
		code, _, _ := c.wait()
		require.Equal(t, 128+15, code)
	})
}

// In this test, the real timer renews the lock.
func TestALossEndsTheJob(t *testing.T) {
	t.Parallel()
	p := somewhere(t)
	c := p.fence(append([]string{"run", "--ttl", shortTTL}, script(`exec 2>/dev/null; trap 'echo told; exit 0' TERM; echo ready; `+idle)...)...)
	require.Equal(t, "ready", c.line())
	p.steal()
	require.Equal(t, "told", c.line())
	code, _, stderr := c.wait()
	require.Equal(t, exitLost, code, "whatever the job says")
	require.Contains(t, stderr, "no longer held")
}

// A job that is stopped can hear of it.
func TestALossWakesAStoppedJob(t *testing.T) {
	t.Parallel()
	p := somewhere(t).renewing()
	c := p.fence(append([]string{"run", "--ttl", "1h", "--grace", "20s"}, script(`trap 'echo told; exit 0' TERM; echo ready; kill -STOP $$`)...)...)
	require.Equal(t, "ready", c.line())
	p.steal()
	require.Equal(t, "told", c.line())
	code, _, _ := c.wait()
	require.Equal(t, exitLost, code)
}

// A lock that was lost just before the job's end was lost all the same.
func TestALossThatOnlyTheReleaseShows(t *testing.T) {
	t.Parallel()
	p := somewhere(t)
	c := p.fence(append([]string{"run", "--ttl", "1h"}, script(`exec 2>/dev/null; trap 'exit 0' USR1; echo ready; `+idle)...)...)
	require.Equal(t, "ready", c.line())
	p.steal()
	c.signal(syscall.SIGUSR1)
	code, _, stderr := c.wait()
	require.Equal(t, exitLost, code)
	require.Contains(t, stderr, "no longer held")
}

func TestMaxHold(t *testing.T) {
	t.Parallel()
	p := somewhere(t)
	var stdout, stderr string
	// On a busy machine the time can be over before the shell has set its trap.
	for hold := 100 * time.Millisecond; stdout == "" && hold < patience; hold *= 2 {
		var code int
		c := p.fence(append([]string{"run", "--max-hold", hold.String()}, script(`exec 2>/dev/null; trap 'echo told; exit 0' TERM; echo ready; `+idle)...)...)
		code, stdout, stderr = c.wait()
		require.Equal(t, exitMaxHold, code)
	}
	require.Equal(t, "ready\ntold\n", stdout)
	require.Contains(t, stderr, "--max-hold")
	require.False(t, p.status().Held)
}

func TestHeld(t *testing.T) {
	t.Parallel()
	p := somewhere(t)
	testlock.Acquire(t, p, "x")
	for _, how := range [][]string{{"--try"}, {"--wait", "0s"}, {"--wait", "1s"}} { // long enough for an answer from the server
		args := append([]string{"run"}, how...)
		code, stdout, stderr := p.fence(append(args, script("echo ran")...)...).wait()
		require.Equal(t, exitHeld, code, how)
		require.Empty(t, stdout)
		require.Contains(t, stderr, "is held by")
	}
}

func TestUnreachable(t *testing.T) {
	t.Parallel()
	hangs := testserver.StartRedis(t)
	hangs.Pause()
	for on, how := range map[string]string{
		"redis://NOBODY": "", "postgres://NOBODY/x": "", "mysql://u@NOBODY/x": "", "zk://NOBODY": "",
		"etcd://NOBODY":                          "",
		"redis+redlock://NOBODY,NOBODY2,NOBODY3": "", "redis+sentinel://NOBODY/m": "",
		"redis+cluster://NOBODY": "", "redis://" + hangs.Addr(): "200ms",
		"postgres:///x?host=" + t.TempDir(): "", "mysql://u:a%3Fb@NOBODY/x?tls=skip-verify": "",
	} {
		t.Run(on, func(t *testing.T) {
			t.Parallel()
			on = atNobody(t, on)
			args := []string{"run", "--name", "x"}
			if how != "" {
				args = append(args, "--wait", how)
			}
			code, stdout, stderr := fence(t, []string{"FENCELOCK_ON=" + on}, append(args, script("echo ran")...)...).wait()
			require.Equal(t, exitUnreachable, code)
			require.Empty(t, stdout)
			require.NotEmpty(t, stderr)
			for _, args := range [][]string{{"status", "--name", "x"}, {"check"}, {"list"}} {
				code, stdout, stderr = fence(t, []string{"FENCELOCK_ON=" + on}, append(args, "--timeout", "300ms")...).wait()
				require.Equal(t, exitUnreachable, code, "%s: %s%s", args, stdout, stderr)
				require.Empty(t, stdout)
			}
		})
	}
}

func TestTheEventsInJSON(t *testing.T) {
	t.Parallel()
	p := somewhere(t).renewing()
	c := p.fence(append([]string{"run", "--json", "--ttl", "1h"}, script(`exec 2>/dev/null; trap 'exit 0' TERM; echo ready; `+idle)...)...)
	require.Equal(t, "ready", c.line())
	token := p.status().Token.String()
	p.steal()
	code, _, stderr := c.wait()
	require.Equal(t, exitLost, code)
	var events []map[string]any
	for line := range strings.Lines(stderr) {
		var e map[string]any
		require.NoError(t, json.Unmarshal([]byte(line), &e), line)
		events = append(events, e)
	}
	require.Len(t, events, 4, stderr)
	require.Equal(t, "acquired", events[0]["event"])
	require.Equal(t, token, events[0]["token"])
	require.Equal(t, "error", events[1]["event"])
	require.EqualValues(t, exitLost, events[1]["code"])
	require.Contains(t, events[1]["error"], "no longer held")
	// Programs rely on either of these two events.
	for i, event := range []struct{ name, duration string }{{"released", "held_ms"}, {"ended", "ran_ms"}} {
		e := events[2+i]
		require.Equal(t, event.name, e["event"])
		require.EqualValues(t, exitLost, e["code"])
		require.Equal(t, token, e["token"])
		require.Equal(t, "x", e["name"])
		require.Positive(t, e[event.duration])
	}
}

func TestStatus(t *testing.T) {
	t.Parallel()
	p := somewhere(t)
	ask := func(args ...string) string {
		code, stdout, stderr := p.fence(append([]string{"status"}, args...)...).wait()
		require.Zero(t, code, stderr)
		return stdout
	}
	require.JSONEq(t, `{"name":"x","held":false,"waiters":0}`, ask("--json"))
	lock := testlock.Acquire(t, p, "x", fencelock.TTL(time.Hour))
	var s struct {
		Held  bool
		Token string
		ForMS int `json:"for_ms"`
		Since time.Time
	}
	require.NoError(t, json.Unmarshal([]byte(ask("--json")), &s))
	require.True(t, s.Held)
	require.Equal(t, lock.Token().String(), s.Token)
	require.InDelta(t, time.Hour.Milliseconds(), s.ForMS, 60_000)
	require.WithinDuration(t, time.Now(), s.Since, time.Minute)
	// The whole hour is left in the millisecond of a renewal, and the first one comes after 100 ms.
	require.Regexp(t, `(?m)^held +yes, expires in (59m\S+|1h0m0s) unless renewed$`, ask())
	testlock.Release(t, lock)
	require.Regexp(t, `(?m)^held +no$`, ask())
	require.Contains(t, ask(), lock.Token().String()+", the last one")
}

func TestStatusShowsTheHolder(t *testing.T) {
	t.Parallel()
	s := fencelock.Status{Held: true, Holder: "web-3 importer[4121]", Waiters: -1}
	var text, object strings.Builder
	require.NoError(t, printStatus(&text, false, "x", s))
	require.Equal(t, "name      x\nheld      yes\nholder    web-3 importer[4121]\n", text.String())
	require.NoError(t, printStatus(&object, true, "x", s))
	require.JSONEq(t, `{"name":"x","held":true,"holder":"web-3 importer[4121]"}`, object.String())
}

// A lock that is another client's, by SET NX PX, has no token to end it by.
func TestReleaseOfWhatIsNotOurs(t *testing.T) {
	t.Parallel()
	p := somewhere(t)
	p.server.Do("SET", p.prefix+"x", "somebody", "NX", "PX", "60000")
	code, _, stderr := p.fence("release", "--force").wait()
	require.Equal(t, exitUnreachable, code)
	require.Contains(t, stderr, "without a token")
	require.True(t, p.status().Held)
}
