package mysql

import (
	"context"
	"fmt"
	"strconv"

	"github.com/fencelock/fencelock/internal/checkup"
)

// readOnly comes before every question that writes. An administrator can write in spite of read_only,
// and a row that only the replica has stops replication when the primary inserts it, too.
func (c *checker) readOnly(ctx context.Context) (checkup.Answer, error) {
	for _, name := range []string{"read_only", "innodb_read_only"} {
		if isOn(c.variables[name]) {
			return checkup.Failure(name+" is on, so this is probably a replica: locks fail, or the primary does not know them",
				"connect to the primary").SkipTrial().EndSurvey(), nil
		}
	}
	for _, name := range []string{"transaction_read_only", "tx_read_only"} {
		if isOn(c.variables[name]) {
			return checkup.Failure("the sessions of the pool are read-only", "set "+name+"=0 in the DSN or URL").SkipTrial().EndSurvey(), nil
		}
	}
	replica, err := c.isReplica(ctx)
	switch {
	case err != nil && !isRefusal(err):
		return checkup.Answer{}, err
	case err != nil:
		privilege := "REPLICATION CLIENT"
		if c.isMariaDB() {
			privilege = "SLAVE MONITOR"
		}
		return c.writeNothing(checkup.Unknown("the server accepts writes, but does not tell whether it is a replica: "+err.Error(),
			"as an administrator, run GRANT "+privilege+" ON *.* TO "+c.account+"; which lets the user see the state of replication")), nil
	case replica:
		return c.writeNothing(checkup.Warning("the server is a replica that accepts writes; its source does not know the locks that are taken here, so there can be two holders",
			"connect to the primary; if this is the active one of two primaries, or a promoted replica, make sure that all processes lock here")), nil
	}
	return checkup.OK("the server accepts writes, and is no replica"), nil
}

// isReplica reports whether the server has a source, even if replication is stopped.
func (c *checker) isReplica(ctx context.Context) (bool, error) {
	query := "SHOW REPLICA STATUS"
	if c.isMariaDB() {
		query = "SHOW ALL SLAVES STATUS"
	}
	sources, err := c.column(ctx, query)
	if number(err) == errSyntax { // MySQL before 8.0.22
		sources, err = c.column(ctx, "SHOW SLAVE STATUS")
	}
	if err == nil || !c.isMariaDB() || !isRefusal(err) {
		return len(sources) > 0, err
	}
	// MariaDB tells every user whether replication runs, and whether it has ever applied anything.
	var running string
	failure := c.pool.row(ctx, "SELECT VARIABLE_VALUE FROM information_schema.GLOBAL_STATUS WHERE VARIABLE_NAME = 'SLAVES_RUNNING' LIMIT 1", &running)
	if failure != nil || isOn(running) || c.variables["gtid_slave_pos"] == "" {
		return isOn(running), failure
	}
	return false, err
}

// replicatesNoWait reports whether a MySQL replica would run the NOWAIT of updateIfIdle, whose error
// stops replication. Only leases use that statement.
func (c *checker) replicatesNoWait() bool {
	return c.sessions == nil && !c.isMariaDB() && isOn(c.variables["log_bin"]) && c.variables["binlog_format"] == "STATEMENT"
}

// advisedTimeout is the timeout of semi-synchronous replication in docs/mysql.md#replicas, in ms.
const advisedTimeout = 600_000

// replication is what a primary tells about its replicas. What it does not know is empty.
type replication struct {
	connected string // how many replicas; only MariaDB tells

	// These are about semi-synchronous replication.
	enabled    string
	active     string // off once it has fallen back to asynchronous replication
	confirming string // how many replicas
	waitsAlone string // whether commits wait while there is none
	timeout    string // in ms
}

func (c *checker) readReplication(ctx context.Context) (r replication, _ error) {
	for _, v := range []struct {
		value       *string
		kind, names string
	}{
		{&r.connected, "STATUS", "'Slaves_connected'"},
		{&r.enabled, "VARIABLES", "'rpl_semi_sync_master_enabled', 'rpl_semi_sync_source_enabled'"},
		{&r.active, "STATUS", "'Rpl_semi_sync_master_status', 'Rpl_semi_sync_source_status'"},
		{&r.confirming, "STATUS", "'Rpl_semi_sync_master_clients', 'Rpl_semi_sync_source_clients'"},
		{&r.waitsAlone, "VARIABLES", "'rpl_semi_sync_master_wait_no_slave', 'rpl_semi_sync_source_wait_no_replica'"},
		{&r.timeout, "VARIABLES", "'rpl_semi_sync_master_timeout', 'rpl_semi_sync_source_timeout'"},
	} {
		values, err := c.column(ctx, "SHOW GLOBAL "+v.kind+" WHERE Variable_name IN ("+v.names+")")
		if err != nil {
			return replication{}, err
		}
		if len(values) > 0 { // a server has either the old name or the new one
			*v.value = values[0]
		}
	}
	return r, nil
}

const lossInFailover = "a replica that takes over may lack the last leases and what the fence has admitted"

var useSemiSync = "never promote a replica that may lack commits; or use semi-synchronous replication with a timeout of ten minutes, " +
	"at the cost that the writes of every client hang for that long while no replica is connected; " +
	"do not turn it on for the primary before the replicas" + checkup.Steps("docs/mysql.md#replicas")

func (c *checker) failover(ctx context.Context) (checkup.Answer, error) {
	if logBin, known := c.variables["log_bin"]; known && !isOn(logBin) {
		return checkup.OK("the binary log is off, so no asynchronous replica follows this server"), nil
	}
	switch r, err := c.readReplication(ctx); {
	case err != nil:
		return checkup.Answer{}, err
	case isOn(r.enabled):
		return c.semiSync(r), nil
	case r.connected == "":
		return checkup.Unknown("the binary log is on, and the server does not tell who reads it; "+lossInFailover,
			"look up whether a replica can take over; if so, "+useSemiSync), nil
	case isOn(r.connected):
		return checkup.Warning("replication is asynchronous, so "+lossInFailover, useSemiSync), nil
	}
	return checkup.OK("no replica is connected"), nil
}

// semiSync judges a primary on which semi-synchronous replication is enabled.
func (c *checker) semiSync(r replication) checkup.Answer {
	timeout, _ := strconv.ParseUint(r.timeout, 10, 64) // 0 gives a warning
	fallback := fmt.Sprintf("after %d ms without an answer, replication becomes asynchronous", timeout)
	hangs := "commits wait for a semi-synchronous replica, but none is connected, so each write hangs; " + fallback
	findReplica := checkup.AskAboutPromotion("replica") + checkup.Steps("docs/mysql.md#a-missing-replica")
	several := func(n string) bool { return isOn(n) && n != "1" }
	switch alone := !isOn(r.confirming); {
	case !isOn(r.active), alone && !isOn(r.waitsAlone):
		return checkup.Warning("semi-synchronous replication has fallen back to asynchronous, so "+lossInFailover, findReplica)
	case alone && timeout >= advisedTimeout:
		return c.writeNothing(checkup.Failure("no lock can be acquired: "+hangs, findReplica))
	case alone:
		return c.writeNothing(checkup.Warning(hangs+", and "+lossInFailover, findReplica))
	case !isOn(r.waitsAlone):
		return checkup.Warning("replication becomes asynchronous as soon as no replica is connected, "+
			"so a primary that is cut off grants locks that its successor does not know", useSemiSync)
	case timeout < advisedTimeout:
		return checkup.Warning(fallback+", so a primary that is cut off soon grants locks that its successor does not know", useSemiSync)
	case several(r.confirming), several(r.connected):
		return checkup.Unknown("a commit need not wait for each of the replicas, so "+lossInFailover,
			"look up whether a failover promotes only a replica that has every commit")
	}
	return checkup.OK("a commit waits for a replica; " + fallback)
}
