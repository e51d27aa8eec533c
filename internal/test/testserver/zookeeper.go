package testserver

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

// ZooKeeperEnv is the environment variable with the host:port of a running ZooKeeper that SharedZooKeeper is to use. It
// must answer the four-letter commands srvr and dump.
const ZooKeeperEnv = "FENCELOCK_TEST_ZOOKEEPER_ADDR"

// NoReaping is an argument of StartZooKeeper that keeps the server from changes of its own: it
// would remove empty containers once a minute.
const NoReaping = "-Dznode.container.checkIntervalMs=3600000"

const warningsOnly = `<configuration>
<appender name="out" class="ch.qos.logback.core.ConsoleAppender"><encoder><pattern>%d %p %m%n</pattern></encoder></appender>
<root level="WARN"><appender-ref ref="out"/></root>
</configuration>`

// ZooKeeper is a ZooKeeper server, alone or a member of an ensemble (ZooKeeperEnsemble). A dedicated one may be paused,
// killed and restarted; what it has acknowledged survives that.
type ZooKeeper struct {
	*Process
	addr string
}

// StartZooKeeper starts a ZooKeeper of this test's own on a free port of the loopback interface. Its ticks are 200 ms, so
// that session time-outs from 400 ms on are granted. args are lines of its configuration, such as "tickTime=2000", or
// flags of the JVM, such as "-Dznode.container.checkIntervalMs=100", and win over ours.
func StartZooKeeper(tb testing.TB, args ...string) *ZooKeeper {
	tb.Helper()
	z, err := newZooKeeper(installedZooKeeper(tb), tempDir(tb), args)
	if err != nil {
		tb.Fatalf("testserver: %v", err)
	}
	z.endWith(tb)
	return z
}

// SharedZooKeeper returns the ZooKeeper that all tests of this binary share: the one at ZooKeeperEnv, else one that is
// started by the first call and ended by Main. Use paths of your own (Prefix); it cannot be paused or killed.
func SharedZooKeeper(tb testing.TB) *ZooKeeper {
	tb.Helper()
	if addr := os.Getenv(ZooKeeperEnv); addr != "" {
		z := &ZooKeeper{foreign(tb, ZooKeeperEnv), addr}
		if _, err := z.ask("srvr", startTime); err != nil {
			tb.Fatalf("testserver: %s=%s: %v", ZooKeeperEnv, addr, err)
		}
		return z
	}
	install := installedZooKeeper(tb)
	z := share(tb, func(dir string) (*ZooKeeper, error) { return newZooKeeper(install, dir, []string{NoReaping}) })
	return &ZooKeeper{z.lend(tb, "StartZooKeeper"), z.addr}
}

// Addr returns host:port.
func (z *ZooKeeper) Addr() string { return z.addr }

// Ask sends a four-letter command and returns the answer.
func (z *ZooKeeper) Ask(word string) string {
	z.tb.Helper()
	answer, err := z.ask(word, startTime)
	if err != nil {
		z.tb.Fatalf("testserver: %s at %s: %v", word, z.addr, err)
	}
	return answer
}

// Try is Ask for tests that expect an error.
func (z *ZooKeeper) Try(word string) (string, error) { return z.ask(word, pollTime) }

// pollTime limits a question that is asked again. A server that is starting may never answer.
const pollTime = 2 * time.Second

func (z *ZooKeeper) ask(word string, limit time.Duration) (string, error) {
	c, err := net.DialTimeout("tcp", z.addr, limit)
	if err != nil {
		return "", err
	}
	defer c.Close()
	if err = c.SetDeadline(time.Now().Add(limit)); err != nil {
		return "", err
	}
	if _, err := io.WriteString(c, word); err != nil {
		return "", err
	}
	answer, err := io.ReadAll(c)
	if err == nil && len(answer) == 0 {
		err = errors.New("no answer")
	}
	return string(answer), err
}

// Mode returns standalone, leader or follower, or nothing if the server does not serve.
func (z *ZooKeeper) Mode() string { return z.mode(10 * time.Second) }

func (z *ZooKeeper) mode(limit time.Duration) string {
	answer, _ := z.ask("srvr", limit)
	for line := range strings.Lines(answer) {
		if mode, ok := strings.CutPrefix(line, "Mode: "); ok {
			return strings.TrimSpace(mode)
		}
	}
	return ""
}

// Sessions returns the ids of the live sessions, in hexadecimal, as the leader or a single server knows them.
func (z *ZooKeeper) Sessions() (ids []string) {
	answer := z.Ask("dump")
	answer, _, _ = strings.Cut(answer, "ephemeral nodes dump:")
	for line := range strings.Lines(answer) {
		if id := strings.TrimSpace(line); strings.HasPrefix(id, "0x") {
			ids = append(ids, id)
		}
	}
	return ids
}

// Ephemerals returns the paths of all ephemeral nodes.
func (z *ZooKeeper) Ephemerals() (paths []string) {
	_, answer, _ := strings.Cut(z.Ask("dump"), "ephemeral nodes dump:")
	for line := range strings.Lines(answer) {
		if path := strings.TrimSpace(line); strings.HasPrefix(path, "/") {
			paths = append(paths, path)
		}
	}
	return paths
}

// DataDir returns the folder of the snapshots and logs.
func (z *ZooKeeper) DataDir() string { return filepath.Join(z.Dir(), "data", "version-2") }

func newZooKeeper(install zooInstall, dir string, args []string) (*ZooKeeper, error) {
	z := &ZooKeeper{}
	var err error
	z.Process, err = startOnPort(func(port int) (Command, error) {
		z.addr = loopback(port)
		return zooCommand(install, dir, port, args, func(int) error { return z.ready(dir, "standalone") })
	})
	return z, err
}

// zooCommand writes the configuration and says how to start the server with it.
func zooCommand(install zooInstall, dir string, port int, args []string, ready func(pid int) error) (Command, error) {
	var config bytes.Buffer
	fmt.Fprintf(&config, "dataDir=%s\nclientPort=%d\nclientPortAddress=127.0.0.1\n", filepath.Join(dir, "data"), port)
	config.WriteString("tickTime=200\nmaxSessionTimeout=120000\ninitLimit=100\nsyncLimit=25\nmaxClientCnxns=0\n" +
		"forceSync=no\nadmin.enableServer=false\n4lw.commands.whitelist=*\n")
	// Without a configuration, the logger of the Apache tarball prints every request.
	logback := filepath.Join(dir, "logback.xml")
	if err := os.WriteFile(logback, []byte(warningsOnly), 0o600); err != nil {
		return Command{}, err
	}
	flags := []string{
		"-Xmx128m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData", // a quick start, little memory
		"-XX:+IgnoreUnrecognizedVMOptions", "-XX:+UnlockDiagnosticVMOptions", "-XX:-BytecodeVerificationRemote", // a fifth less CPU time
		"-Dzookeeper.jmx.log4j.disable=true", "-Dzookeeper.preAllocSize=1024", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
		"-Dlogback.configurationFile=" + logback,
	}
	flags = append(flags, install.flags...)
	for _, a := range args {
		if strings.HasPrefix(a, "-") {
			flags = append(flags, a)
		} else {
			fmt.Fprintln(&config, a) // the last one counts
		}
	}
	file := filepath.Join(dir, "zoo.cfg")
	if err := os.WriteFile(file, config.Bytes(), 0o600); err != nil {
		return Command{}, err
	}
	return Command{
		Path: install.java, Dir: dir, Ready: ready,
		Args: append(flags, "-cp", install.classPath, "org.apache.zookeeper.server.quorum.QuorumPeerMain", file),
	}, nil
}

// ready asks for the folder of the data: another server may answer at the port.
func (z *ZooKeeper) ready(dir string, modes ...string) error {
	conf, err := z.Try("conf")
	if err != nil {
		return err
	}
	if !strings.Contains(conf, "dataDir="+filepath.Join(dir, "data")+"/") {
		return fmt.Errorf("another server answers at %s", z.addr)
	}
	mode := z.mode(pollTime)
	if slices.Contains(modes, mode) {
		return nil
	}
	return fmt.Errorf("the mode of the server is %q, want one of %q", mode, modes)
}

// DialZooKeeperPatiently returns a connection on which the client's deadlines leave the server half
// a minute to answer. So the client does not take a stall for a server that hangs.
func DialZooKeeperPatiently(addr string) (net.Conn, error) {
	c, err := net.DialTimeout("tcp", addr, zooPatience)
	if err != nil {
		return nil, err
	}
	return patientZooConn{c}, nil
}

const zooPatience = 30 * time.Second

type patientZooConn struct{ net.Conn }

func (c patientZooConn) SetReadDeadline(deadline time.Time) error {
	if !deadline.IsZero() {
		deadline = deadline.Add(zooPatience)
	}
	return c.Conn.SetReadDeadline(deadline)
}

func port(addr string) int {
	_, p := hostPort(addr)
	n, _ := strconv.Atoi(p)
	return n
}
