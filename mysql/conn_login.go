package mysql

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"math"
	"strings"

	"github.com/fencelock/fencelock/internal/sqlkit"
)

// connect opens a session for somebody who will lock with it at once.
func (d *sessions) connect(ctx context.Context) (*conn, error) {
	c := &conn{sessions: d, id: randomID(), inUse: make(chan struct{}, 1)}
	c.life, c.endLife = context.WithCancelCause(context.Background())
	err := d.withPool(ctx, func(ctx context.Context) (err error) {
		c.limit, err = enterLimit(ctx, d.pool.db, c)
		return err
	})
	if err != nil {
		return nil, err
	}
	c.inUse <- struct{}{} // until it is ready
	defer func() { <-c.inUse }()
	if c.keepInherited(ctx) {
		c.watcher.Go(c.watch)
		return c, nil
	}
	// Connections that were unused in the pool may be dead, or lead to a former primary. Each of them
	// fails only once. Even a new one may be dead:
	// go-sql-driver closes it, but returns no error, if the context of withPool ends just as the login succeeds.
	for dead := d.pool.db.Stats().Idle + 2; ; dead-- {
		err = d.withPool(ctx, func(ctx context.Context) (err error) {
			c.db, err = d.pool.db.Conn(ctx)
			return failure(ctx, err)
		})
		if err != nil {
			c.limit.leaveUnopened(c)
			return nil, err
		}
		err = c.answered(ctx, c.prepare)
		if err == nil && c.wasReadOnly && dead > 1 { // the last one is new, and its user may be allowed to write
			err = errReplica
		}
		if err == nil {
			break
		}
		discard(c.db)
		if dead <= 0 || !connectionBroken(err) && !isReadOnly(err) || silent(err) || ctx.Err() != nil {
			c.limit.leaveUnopened(c)
			return nil, err
		}
	}
	c.watcher.Go(c.watch)
	return c, nil
}

// keepInherited reports whether c has got a connection from [connLimit.passOn], and that still
// leads to a primary. It closes any other. A connection that is passed on quickly is never watched,
// so without this check it could stay on the old primary after a switchover.
func (c *conn) keepInherited(ctx context.Context) bool {
	if c.db == nil {
		return false
	}
	err := c.answered(ctx, func(ctx context.Context) error { return checkPrimary(ctx, c.db) })
	if err != nil {
		discard(c.db)
		c.id = randomID() // the server may not have ended that session yet
	}
	return err == nil
}

// prepare changes the settings of the session. They stay with the connection, which nobody else gets.
func (c *conn) prepare(ctx context.Context) error {
	// SHOW has no LIMIT.
	if _, err := exec(ctx, c.db, "SET SESSION sql_select_limit = 1000"); err != nil {
		return err
	}
	variables, err := showVariables(ctx, c.db,
		"autocommit", "completion_type", "read_only", "wsrep_on", "group_replication_single_primary_mode",
		"log_bin", "binlog_format")
	if err == nil {
		err = checkCluster(variables)
	}
	if err == nil {
		err = c.pool.setAutocommit(variables["autocommit"], variables["completion_type"])
	}
	if err != nil {
		return err
	}
	c.wasReadOnly = isOn(variables["read_only"])
	for _, set := range []string{
		// The server ends the session, and with it the lock, when it has heard nothing for the TTL. No other setting may do
		// that earlier, or end a statement that waits for a lock. The comments are for MariaDB and for MySQL only.
		fmt.Sprintf("SET SESSION autocommit = 1, completion_type = 0, innodb_lock_wait_timeout = 1, wait_timeout = %.0f"+
			" /*M!100300 , idle_transaction_timeout = 0, idle_readonly_transaction_timeout = 0, idle_write_transaction_timeout = 0, max_statement_time = 0 */"+
			" /*!50708 , max_execution_time = 0 */", math.Ceil(c.ttl.Seconds())),
		"SET SESSION TRANSACTION ISOLATION LEVEL " + sessionLevel(variables),
	} {
		if _, err = exec(ctx, c.db, set); err != nil {
			return err
		}
	}
	var got sql.NullInt64
	err = row(ctx, c.db, "SELECT GET_LOCK('"+markerOf(c.id)+"', 0)", &got)
	if err == nil && got.Int64 != 1 || err != nil && !connectionBroken(err) {
		return errors.Join(errors.New("GET_LOCK failed; if the server does not support it, "+sqlkit.UseLeases), err)
	}
	return err
}

// sessionLevel returns the isolation level of a session. At REPEATABLE READ, a page split can
// extend the lock on a held row to a gap, which blocks other new names. But at READ COMMITTED, no
// statement can write to a binary log of statements.
func sessionLevel(variables map[string]string) string {
	if isOn(variables["log_bin"]) && variables["binlog_format"] == "STATEMENT" {
		return "REPEATABLE READ"
	}
	return "READ COMMITTED"
}

// checkCluster refuses clusters in which clients may use different servers, because these do not share session locks.
func checkCluster(variables map[string]string) error {
	if kind := severalPrimaries(variables); kind != "" {
		return errors.New("the server is set up for " + kind + ", whose nodes do not share session locks; " + sqlkit.UseLeases)
	}
	return nil
}

// severalPrimaries names the cluster of the server if all its nodes accept writes. Otherwise it
// returns "".
func severalPrimaries(variables map[string]string) string {
	if isOn(variables["wsrep_on"]) {
		return "a Galera cluster"
	}
	if mode, has := variables["group_replication_single_primary_mode"]; has && !isOn(mode) {
		return "a replication group with several primaries"
	}
	return ""
}

// isOn reports whether a variable is on. SHOW returns ON or OFF, and SELECT returns 1 or 0.
func isOn(value string) bool { return value != "" && value != "0" && !strings.EqualFold(value, "OFF") }

// showVariables returns those of the session's variables that the server has.
func showVariables(ctx context.Context, q querier, names ...string) (map[string]string, error) {
	rows, err := q.QueryContext(ctx, "SHOW SESSION VARIABLES WHERE Variable_name IN ('"+strings.Join(names, "', '")+"')")
	if err != nil {
		return nil, failure(ctx, err)
	}
	defer func() { _ = rows.Close() }()
	variables := make(map[string]string)
	for rows.Next() {
		var name, value string
		if err := rows.Scan(&name, &value); err != nil {
			return nil, err
		}
		variables[strings.ToLower(name)] = value
	}
	return variables, failure(ctx, rows.Err())
}
