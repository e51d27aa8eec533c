package mysql

import (
	"context"
	"slices"

	"github.com/fencelock/fencelock/internal/checkup"
)

// readOnly comes before every question that writes. An administrator can write in spite of read_only,
// and a row that only the replica has stops replication when the primary inserts it, too.
func (c *checker) readOnly(ctx context.Context) (checkup.Answer, error) {
	for _, name := range []string{"read_only", "innodb_read_only"} {
		if isOn(c.variables[name]) {
			return checkup.Failure(name+" is on, so this is probably a replica: locks fail, or the primary does not know them",
				"connect to the primary, and set rejectReadOnly=true in the DSN or URL").SkipTrial().EndSurvey(), nil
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

func (c *checker) failover(ctx context.Context) (checkup.Answer, error) {
	const loss = "a replica that takes over may lack the last leases and what the fence has admitted"
	const semiSync = "never promote a replica that may lack commits. Or use semi-synchronous replication with a long timeout, " +
		"at the cost that the writes of every client hang for that long while no replica is connected"
	if logBin, known := c.variables["log_bin"]; known && !isOn(logBin) {
		return checkup.OK("the binary log is off, so no asynchronous replica follows this server"), nil
	}
	var waits, confirming, connected []string // only MariaDB tells who is connected
	for names, values := range map[string]*[]string{
		"'Rpl_semi_sync_master_status', 'Rpl_semi_sync_source_status'":   &waits,
		"'Rpl_semi_sync_master_clients', 'Rpl_semi_sync_source_clients'": &confirming,
		"'Slaves_connected'": &connected,
	} {
		var err error
		if *values, err = c.column(ctx, "SHOW GLOBAL STATUS WHERE Variable_name IN ("+names+")"); err != nil {
			return checkup.Answer{}, err
		}
	}
	several := slices.ContainsFunc(slices.Concat(confirming, connected), func(n string) bool { return n != "0" && n != "1" })
	switch waiting := slices.ContainsFunc(waits, isOn); {
	case waiting && !slices.ContainsFunc(confirming, isOn):
		return c.writeNothing(checkup.Warning("commits wait for a semi-synchronous replica, but none is connected, so each write hangs until the timeout; after that, "+loss,
			"start the missing replica; if it is gone for good, turn semi-synchronous replication off")), nil
	case waiting && several:
		return checkup.Unknown("a commit need not wait for each of the replicas, so "+loss,
			"look up whether a failover promotes only a replica that has every commit"), nil
	case waiting:
		return checkup.OK("a commit waits for a replica, until the timeout of semi-synchronous replication"), nil
	case len(connected) == 0:
		return checkup.Unknown("the binary log is on, and the server does not tell who reads it; "+loss,
			"look up whether a replica can take over; if so, "+semiSync), nil
	case isOn(connected[0]):
		return checkup.Warning("replication is asynchronous, so "+loss, semiSync+
			". First, on each replica, "+c.setGlobal("rpl_semi_sync_slave_enabled", "ON")+", and run STOP SLAVE IO_THREAD; START SLAVE IO_THREAD; "+
			"Then, on this server, run SET GLOBAL rpl_semi_sync_master_timeout = 600000, GLOBAL rpl_semi_sync_master_enabled = ON; "+
			inOptionFile("the lines rpl_semi_sync_master_timeout=600000 and rpl_semi_sync_master_enabled=ON")), nil
	}
	return checkup.OK("no replica is connected"), nil
}
