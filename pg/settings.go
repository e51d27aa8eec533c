package pg

import (
	"context"
	"errors"
	"math"
	"strconv"
	"time"

	"github.com/fencelock/fencelock/internal/pgstore"
	"github.com/fencelock/fencelock/internal/sqlkit"
)

// This file configures the session of a lock, and ties it to one server process.
//
// A pooler in transaction mode lends a process to many clients, and we do not always notice that
// (pooler.go). Advisory locks are reentrant, so two clients in one process would both get the lock.
// Therefore a session writes its name into a setting of its process, and every statement that takes,
// confirms or releases a lock looks for it there. Nobody overwrites the name while the process has an
// advisory lock.

// ownerSetting has the name of the session, and processOwner reads it.
const (
	ownerSetting                   = "fencelock.session"
	processOwner pgstore.Statement = `coalesce(current_setting('` + ownerSetting + `', true), '')`
)

// applySettings changes the settings if this is the process $1 and no other session holds a lock in
// it, and returns whether that is so. It skips what this server does not know.
//
// $2 names, $3 values
const applySettings = `
WITH process AS MATERIALIZED (
	SELECT pg_backend_pid() = $1::bigint AND (` + processOwner + ` = ''
		OR NOT EXISTS (SELECT FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid())) AS ours
)
SELECT ours, (
	SELECT count(set_config(s.name, s.value, false)) FROM unnest($2::text[], $3::text[]) AS s (name, value)
	WHERE ours AND (s.name = '` + ownerSetting + `' OR current_setting(s.name, true) IS NOT NULL)
		-- Servers on other operating systems may refuse this setting.
		AND (s.name <> 'client_connection_check_interval' OR version() LIKE '%linux%'))
FROM process`

// resetSettings releases all locks and resets the settings $2 if this is the process of the session $1.
// It returns the number of the process, and null if it has done nothing.
const resetSettings = `
SELECT pg_backend_pid()::bigint, CASE WHEN ` + processOwner + ` = $1::text THEN
	pg_advisory_unlock_all()::text || (
		SELECT count(set_config(name, NULL, false)) FROM unnest($2::text[]) AS name WHERE current_setting(name, true) IS NOT NULL)
	END`

// maxSessionTTL is the longest idle_session_timeout.
const maxSessionTTL = math.MaxInt32 * time.Millisecond

// sessionSettings returns the settings of a session that the server ends when it has been silent for
// the TTL, and no sooner.
func sessionSettings(name string, ttl time.Duration) (names, values []string) {
	ceil := func(d, unit time.Duration) int64 { return int64((d + unit - 1) / unit) }
	ms := func(d time.Duration) string { return strconv.FormatInt(ceil(d, time.Millisecond), 10) }
	// A server without tcp_user_timeout gives up when the last keepalive probe has no reply. The first
	// one goes out after one period. Linux allows no longer period.
	period := min(ceil(ttl/3, time.Second), math.MaxInt16)
	probes := max(3, ceil(ttl, time.Duration(period)*time.Second))
	for _, setting := range [][2]string{
		{ownerSetting, name},
		{"application_name", name},
		// A client that has fallen silent must not keep its lock.
		{"idle_session_timeout", ms(ttl)},
		{"idle_in_transaction_session_timeout", ms(ttl)},
		{"tcp_user_timeout", ms(ttl)},
		{"tcp_keepalives_idle", strconv.FormatInt(period, 10)},
		{"tcp_keepalives_interval", strconv.FormatInt(period, 10)},
		{"tcp_keepalives_count", strconv.FormatInt(probes, 10)},
		// A client that has gone must not stay in a queue.
		{"client_connection_check_interval", ms(min(ttl/3, time.Second))},
		// Those of the role may be too short to wait for a lock. Our longest statement takes 3*slice.
		{"lock_timeout", "30s"},
		{"statement_timeout", "60s"},
		{"transaction_timeout", "0"}, // a row lock may be held for longer
		{"default_transaction_isolation", "read committed"},
	} {
		names, values = append(names, setting[0]), append(values, setting[1])
	}
	return names, values
}

// configure finds the server process of a new connection and changes its settings. Behind a pooler,
// it changes nothing before the process seems to be ours alone.
func (c *conn) configure(ctx context.Context, ttl time.Duration) error {
	if isCockroachDB(c.c) {
		return pgstore.ErrCockroachDB
	}
	names, values := sessionSettings(c.name, ttl)
	apply := func() (ours bool, err error) {
		err = pgstore.QueryRow(ctx, unprepared{c.c}, string(applySettings), []any{c.pid, names, values}, &ours, nil)
		return ours, err
	}
	c.pid = int64(c.c.PgConn().PID())
	ours, err := apply()
	if ours || err != nil {
		return err
	}
	c.pooled = true
	c.db.path.Store(pooler) // perhaps it was added after the Locker had been created
	if c.db.transactionPooling.Load() {
		return errTransactionPooling
	}
	if c.pid, err = c.db.pooledBySession(ctx, c.c); err == nil {
		if ours, err = apply(); err == nil && !ours {
			err = errTransactionPooling
		}
	}
	if errors.Is(err, errTransactionPooling) {
		c.db.transactionPooling.Store(true)
	}
	return err
}

// retract tries to leave nothing in the process of a pooled connection: a pooler in transaction mode
// would pass our lock and our timeouts on to its other clients. Such a pooler also decides which
// process gets a statement, so retract may not reach it.
func (c *conn) retract(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	if rollback(ctx, c.c) != nil {
		return
	}
	names, _ := sessionSettings(c.name, time.Second)
	_ = sqlkit.Retry(ctx, func(err error) bool { return errors.Is(err, errTransactionPooling) }, func() error {
		var pid int64
		if err := pgstore.QueryRow(ctx, unprepared{c.c}, string(resetSettings), []any{c.name, names}, &pid, nil); err != nil {
			return err
		}
		if pid != c.pid {
			c.moved = true
			c.db.transactionPooling.Store(true)
			return errTransactionPooling
		}
		c.mayHoldLock = false
		return nil
	})
}
