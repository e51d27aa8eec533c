package testserver

import (
	"cmp"
	"fmt"
	"slices"
	"testing"
	"time"
)

const galeraLibrary = "/usr/lib/galera/libgalera_smm.so"

// StartGalera starts a Galera cluster of two MariaDB nodes, and waits until both accept writes.
func StartGalera(tb testing.TB) (first, second *MySQL) {
	tb.Helper()
	if isMySQL(mysqlProgram(tb, mysqlAdvice)) {
		tb.Skip("testserver: only MariaDB has Galera")
	}
	if !exists(galeraLibrary) {
		Missing(tb, "no %s found: install galera-4", galeraLibrary)
	}
	var addrs [4]string // for the group and for state transfers, of each node
	for i := range addrs {
		port, err := freePort()
		if err != nil {
			tb.Fatalf("testserver: %v", err)
		}
		addrs[i] = loopback(port)
	}
	start := func(seed, group, transfers string) *MySQL {
		node := StartMySQL(tb, "--wsrep-on=ON", "--wsrep-provider="+galeraLibrary, "--binlog-format=ROW",
			"--innodb-autoinc-lock-mode=2", "--wsrep-cluster-address=gcomm://"+seed, "--wsrep-node-address="+group,
			// The default, rsync, would listen on all interfaces.
			"--wsrep-sst-method=mysqldump", "--wsrep-sst-auth=root:", "--wsrep-sst-receive-address=127.0.0.1",
			fmt.Sprintf("--wsrep-provider-options=gmcast.listen_addr=tcp://%s;ist.recv_addr=%s;gcache.size=8M;"+
				"evs.suspect_timeout=PT30S;evs.inactive_timeout=PT60S", group, transfers))
		node.await("wsrep_local_state_comment", "Synced")
		return node
	}
	first = start("", addrs[0], addrs[2])
	return first, start(addrs[0], addrs[1], addrs[3])
}

// StartGroup starts a replication group of two MySQL primaries, and waits until both accept writes.
func StartGroup(tb testing.TB) (first, second *MySQL) {
	tb.Helper()
	if !isMySQL(mysqlProgram(tb, mysqlAdvice)) {
		tb.Skip("testserver: only MySQL has Group Replication; set " + MySQLProgramEnv)
	}
	start := func(id int, seed *MySQL) *MySQL {
		node := StartMySQL(tb, fmt.Sprint("--server-id=", id), "--log-bin=binlog", "--sync-binlog=0", "--gtid-mode=ON",
			"--enforce-gtid-consistency=ON", "--report-host=127.0.0.1", "--plugin-load-add=group_replication.so",
			"--loose-group-replication-start-on-boot=OFF", "--loose-group-replication-single-primary-mode=OFF")
		// The other stack would listen on all interfaces.
		if _, err := node.Try("SET GLOBAL group_replication_communication_stack = 'MYSQL'"); err != nil {
			Missing(tb, "a group needs MySQL 8.0.27 or later, with its plugin: %v", err)
		}
		node.Exec("SET GLOBAL group_replication_group_name = 'aaaaaaaa-aaaa-aaaa-aaaa-aaaaaaaaaaaa', "+
			"GLOBAL group_replication_local_address = ?, GLOBAL group_replication_group_seeds = ?, "+
			"GLOBAL group_replication_bootstrap_group = ?, GLOBAL group_replication_recovery_get_public_key = ON, "+
			"GLOBAL group_replication_member_expel_timeout = 120", node.Addr(), cmp.Or(seed, node).Addr(), seed == nil)
		// Otherwise a commit waits for ever if the other node has crashed.
		node.Exec("SET GLOBAL group_replication_unreachable_majority_timeout = 120")
		// The statement can outlast the time limit of Try. It goes on without its client.
		_, err := node.Try("START GROUP_REPLICATION USER = 'root', PASSWORD = ''")
		online := poll(startTime, func() bool {
			time.Sleep(20 * time.Millisecond) // each look opens a connection
			rows, _ := node.Try("SELECT COUNT(*), @@super_read_only FROM performance_schema.replication_group_members WHERE member_state = 'ONLINE'")
			return slices.Contains(rows, fmt.Sprint(id, "|0"))
		})
		if !online {
			tb.Fatalf("testserver: %s has not joined the group: %v", node.Addr(), err)
		}
		return node
	}
	first = start(1, nil)
	return first, start(2, first)
}

// StartReplica starts an asynchronous replica of s, which must have a binary log and the server
// id 1. args are those of StartMySQL.
func (s *MySQL) StartReplica(tb testing.TB, args ...string) *MySQL {
	tb.Helper()
	replica := StartMySQL(tb, append([]string{"--server-id=2", "--read-only"}, args...)...)
	replica.Replicate(s)
	return replica
}

// Replicate makes s a replica of primary, from the start of that server's binary log.
func (s *MySQL) Replicate(primary *MySQL) {
	s.tb.Helper()
	host, port := hostPort(primary.Addr())
	if !s.IsMariaDB() {
		s.Exec("CHANGE REPLICATION SOURCE TO SOURCE_HOST = '" + host + "', SOURCE_PORT = " + port +
			", SOURCE_USER = 'root', GET_SOURCE_PUBLIC_KEY = 1")
		s.Exec("START REPLICA")
		return
	}
	s.Exec("CHANGE MASTER TO MASTER_HOST = '" + host + "', MASTER_PORT = " + port + ", MASTER_USER = 'root'")
	s.Exec("START SLAVE")
	primary.await("Slaves_connected", "1")
}

// await waits until a status variable has a value.
func (s *MySQL) await(status, value string) {
	s.tb.Helper()
	reached := poll(startTime, func() bool {
		rows, _ := s.Try("SHOW GLOBAL STATUS LIKE ?", status)
		if slices.Contains(rows, status+"|"+value) {
			return true
		}
		time.Sleep(20 * time.Millisecond) // each look opens a connection
		return false
	})
	if !reached {
		s.tb.Fatalf("testserver: %s at %s has not become %s", status, s.Addr(), value)
	}
}
