//go:build linux

package failover

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/test/testserver"
)

// server is a process of package testserver.
type server interface {
	Addr() string
	PID() int
	Pause()
	Kill()
	Restart()
}

// vanish kills the servers of a host, and drops all packets from and to their sockets.
func vanish(t *testing.T, host []server) (restart func()) {
	require.NoError(t, errNamespace)
	table := fmt.Sprint("table inet host", host[0].PID())
	var rules string
	for _, s := range host {
		s.Pause() // so that it opens no further socket
		rules += dropRules(t, s.PID())
		_, port, _ := net.SplitHostPort(s.Addr()) // replies through name have another source
		rules += "meta l4proto tcp ct status dnat ct reply proto-src " + port + " drop\n"
	}
	// A drop in the output hook would be reported to the sender.
	const chain = "%s {\nchain input {\ntype filter hook input priority 0\n%s}\n}"
	require.NoError(t, nft(fmt.Sprintf(chain, table, rules)))
	for _, s := range host {
		s.Kill()
		_, err := net.DialTimeout("tcp", s.Addr(), 100*time.Millisecond)
		require.True(t, os.IsTimeout(err), "a dial must hang, but its result is %v", err)
	}
	return func() {
		require.NoError(t, nft("delete "+table))
		for _, s := range host {
			s.Restart()
		}
	}
}

// dropRules covers the connections that the process has dialled, too. Otherwise their reset would
// tell its peers at once that it has died.
func dropRules(t *testing.T, pid int) (rules string) {
	ss := testserver.Binary(t, "install iproute2", "ss")
	sockets, err := exec.Command(ss, "--tcp", "--all", "--numeric", "--processes").Output()
	require.NoError(t, err)
	port := func(addr string) string { // the peer of a listener has the port *
		return strings.Replace(addr[strings.LastIndex(addr, ":")+1:], "*", "0-65535", 1)
	}
	for line := range strings.Lines(string(sockets)) {
		if strings.Contains(line, fmt.Sprintf(",pid=%d,", pid)) {
			const rule = "tcp sport %s tcp dport %s drop\n"
			columns := strings.Fields(line)
			own, peer := port(columns[3]), port(columns[4])
			rules += fmt.Sprintf(rule, own, peer) + fmt.Sprintf(rule, peer, own)
		}
	}
	return rules
}

// name stands for a DNS name. New connections follow pointName, and old ones stay with their
// server.
const name = "127.0.0.2"

func pointName(t *testing.T, s server) {
	const table = "table ip name\nflush table ip name\ntable ip name {\nchain output {\n" +
		"type nat hook output priority -100\nip daddr %s meta l4proto tcp dnat to %s\n}\n}"
	require.NoError(t, nft(fmt.Sprintf(table, name, s.Addr())))
}
