//go:build linux

package failover

import (
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/internal/test/testshort"
)

// insideEnv marks the process that rerunInNamespace has started.
const insideEnv = "FENCELOCK_TEST_IN_NAMESPACE"

// errNamespace is nil only in a network namespace that we have made.
var errNamespace = errors.New("the short tests make none")

func TestMain(m *testing.M) {
	testshort.ByDefault()
	if os.Getenv(insideEnv) != "" {
		errNamespace = setUpNamespace()
	} else if !testing.Short() {
		errNamespace = rerunInNamespace()
	}
	testserver.Main(m)
}

// rerunInNamespace runs the tests in a child process, and exits. It returns if there is no child.
func rerunInNamespace() error {
	testserver.BuildEtcd() // the child cannot download it
	child := exec.Command("/proc/self/exe", os.Args[1:]...)
	child.Env = append(os.Environ(), insideEnv+"=1", "PATH="+os.Getenv("PATH")+":/usr/sbin")
	child.Stdout, child.Stderr = os.Stdout, os.Stderr
	attr := &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET, Pdeathsig: syscall.SIGKILL}
	if uid, gid := os.Geteuid(), os.Getegid(); uid != 0 {
		// The child keeps our user, because PostgreSQL refuses to run as root.
		attr.Cloneflags |= syscall.CLONE_NEWUSER
		attr.UidMappings = []syscall.SysProcIDMap{{ContainerID: uid, HostID: uid, Size: 1}}
		attr.GidMappings = []syscall.SysProcIDMap{{ContainerID: gid, HostID: gid, Size: 1}}
		attr.AmbientCaps = []uintptr{unix.CAP_NET_ADMIN}
	}
	child.SysProcAttr = attr
	if err := child.Run(); child.ProcessState == nil {
		return err
	}
	os.Exit(child.ProcessState.ExitCode())
	return nil
}

// setUpNamespace does not trust insideEnv: only in a new namespace are all interfaces down.
func setUpNamespace() error {
	interfaces, err := net.Interfaces()
	if err != nil {
		return err
	}
	for _, i := range interfaces {
		if i.Flags&net.FlagUp != 0 {
			return fmt.Errorf("%s is up, so this namespace is in use; unset %s", i.Name, insideEnv)
		}
	}
	return errors.Join(command("", "ip", "link", "set", "lo", "up"), nft("list tables"))
}

// inNamespace begins each test. They run side by side, because they mostly wait.
func inNamespace(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make long-failover runs it")
	}
	if errNamespace != nil {
		testserver.Missing(t, "no network namespace: %v; it needs nftables, iproute2, "+
			"and root or user namespaces", errNamespace)
	}
	t.Parallel()
}

func nft(script string) error { return command(script+"\n", "nft", "-f", "-") }

func command(input, program string, args ...string) error {
	cmd := exec.Command(program, args...)
	cmd.Stdin = strings.NewReader(input)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w %s", program, err, out)
	}
	return nil
}
