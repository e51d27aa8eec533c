package testserver

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
)

const firstPort = 15000

var ports = struct {
	sync.Mutex
	given map[int]bool
}{given: map[int]bool{}}

var nextPort = freePort // replaced in tests

// freePort returns a port of the loopback interface that nobody listens on and that this process has not had before.
// Nobody may take the port while its server restarts. So it lies below the range for outgoing connections, and other test
// processes leave it alone. An unrelated program may still take it first: start again with another port then.
func freePort() (int, error) {
	ports.Lock()
	defer ports.Unlock()
	end := outgoingPorts()
	for range 1000 {
		port := firstPort + rand.IntN(end-firstPort)
		if ports.given[port] || !reservePort(port) {
			continue
		}
		l, err := net.Listen("tcp", loopback(port))
		if err != nil {
			continue
		}
		l.Close()
		ports.given[port] = true
		return port, nil
	}
	return 0, errors.New("no free port found")
}

// reservePort reports false if another test process has reserved the port. A reservation is a lock on one byte of a file, so
// it ends with the process. If the file cannot be locked at all, the tests go without reservations.
func reservePort(port int) bool {
	file, err := reservations()
	if err == nil {
		err = syscall.FcntlFlock(file.Fd(), syscall.F_SETLK, &syscall.Flock_t{Type: syscall.F_WRLCK, Start: int64(port), Len: 1})
	}
	return !errors.Is(err, syscall.EAGAIN)
}

var reservations = sync.OnceValues(func() (*os.File, error) {
	dir, err := os.UserCacheDir()
	if err != nil {
		return nil, err
	}
	return os.OpenFile(filepath.Join(dir, "fencelock-test-ports"), os.O_CREATE|os.O_WRONLY, 0o600)
})

// startOnPort starts a server on a free port, and on another one if somebody else takes it first.
func startOnPort(command func(port int) (Command, error)) (*Process, error) {
	for attempt := 0; ; attempt++ {
		port, err := nextPort()
		if err != nil {
			return nil, err
		}
		c, err := command(port)
		if err != nil {
			return nil, err
		}
		p, err := start(c)
		if err == nil || attempt == 10 || !strings.Contains(err.Error(), "Address already in use") {
			return p, err
		}
		_ = os.Remove(p.log)
	}
}

func loopback(port int) string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(port)) }

func hostPort(addr string) (host, port string) {
	host, port, _ = net.SplitHostPort(addr)
	return host, port
}

// outgoingPorts returns the first port that the system gives to outgoing connections.
func outgoingPorts() int {
	const usual = 32768
	b, err := os.ReadFile("/proc/sys/net/ipv4/ip_local_port_range")
	if err != nil {
		return usual
	}
	var low int
	if _, err := fmt.Sscan(string(b), &low); err != nil || low < firstPort+1000 {
		return usual
	}
	return low
}
