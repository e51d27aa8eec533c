package testserver

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

const pgpoolConfig = `backend_clustering_mode = 'streaming_replication'
listen_addresses = '127.0.0.1'
port = %[1]d
pcp_listen_addresses = ''
pcp_port = %[1]d
socket_dir = '%[2]s'
unix_socket_directories = '%[2]s'
pcp_socket_dir = '%[2]s'
pid_file_name = '%[2]s/pid'
logdir = '%[2]s'
pool_passwd = ''
num_init_children = 16
sr_check_user = 'postgres'
load_balance_mode = on
backend_hostname0 = '127.0.0.1'
backend_port0 = %[3]s
backend_weight0 = 0
backend_hostname1 = '127.0.0.1'
backend_port1 = %[4]s
backend_weight1 = 1
%[5]s
`

// Pgpool starts a Pgpool-II in front of a pair, and returns its URL. It sends every read that it
// thinks harmless to the standby. Each setting is a further line of pgpool.conf.
func Pgpool(tb testing.TB, pair *PGPair, settings ...string) (url string) {
	tb.Helper()
	program, dir := Binary(tb, "install pgpool2", "pgpool", "/usr/sbin/pgpool"), tempDir(tb)
	_, primary := hostPort(pair.Primary.Addr())
	_, standby := hostPort(pair.Standby.Addr())
	config := filepath.Join(dir, "pgpool.conf")
	p, err := startOnPort(func(port int) (Command, error) {
		url = pair.Primary.Via(loopback(port))
		ready := func(int) error {
			_, err := queryPostgres(url, "SELECT pg_current_xact_id()::text FOR UPDATE", nil) // fails until it has found the primary
			return err
		}
		return Command{Path: program, Args: []string{"-n", "-f", config, "-F", os.DevNull}, Dir: dir, Tree: true, Ready: ready},
			os.WriteFile(config, fmt.Appendf(nil, pgpoolConfig, port, dir, primary, standby, strings.Join(settings, "\n")), 0o600)
	})
	if err != nil {
		tb.Fatalf("testserver: %v", err)
	}
	p.endWith(tb)
	tb.Cleanup(func() { // if it were killed, it would leave its shared memory behind
		p.send(syscall.SIGINT)
		p.exited(startTime)
	})
	// It can answer before it knows the primary, and then drops the isolation level of a BEGIN.
	if !poll(startTime, func() bool { return strings.Contains(p.Log(), "successfully started") }) {
		tb.Fatalf("testserver: Pgpool-II has not finished its start:\n%s", p.Log())
	}
	return url
}
