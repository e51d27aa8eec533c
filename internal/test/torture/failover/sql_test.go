//go:build linux

package failover

import (
	"context"
	"database/sql"
	"strings"
	"sync"
	"testing"
	"time"

	sqldriver "github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/mysql"
	"github.com/fencelock/fencelock/mysql/mysqldsn"
	"github.com/fencelock/fencelock/pg"
)

const (
	createCounter = "CREATE TABLE counter AS SELECT 0 AS n"
	sqlTTL        = 45 * time.Second // the default of Open
)

// formerPrimary stays down when its host returns, because it may have commits that its successor
// lacks.
type formerPrimary struct{ server }

func (formerPrimary) Restart() {}

// fillOwnPool makes a Locker of OpenLease open all its connections, by a burst of requests.
func fillOwnPool(t *testing.T, locker fencelock.Inspector) {
	ctx := testlock.Long(t)
	var burst sync.WaitGroup
	for range 32 {
		burst.Go(func() {
			_, err := locker.Status(ctx, counter)
			assert.NoError(t, err)
		})
	}
	burst.Wait()
}

// The URL names both hosts, so each new connection tries the vanished one first.
func TestPostgreSQL(t *testing.T) {
	inNamespace(t)
	pair := testserver.PostgresPair(t)
	pair.Primary.RequireLogin()
	pair.WaitSynced()
	pair.Standby.RequireLogin()
	pair.Primary.Exec("ALTER SYSTEM SET synchronous_standby_names = walreceiver")
	pair.Primary.Exec("SELECT pg_reload_conf()")
	url := pair.Primary.Via(pair.Primary.Addr()+","+pair.Standby.Addr()) +
		"&target_session_attrs=read-write"
	url = strings.Replace(url, "sslmode=require", "sslmode=prefer", 1) // dials a dead host twice
	pool, err := pgxpool.New(t.Context(), url)
	require.NoError(t, err)
	require.NoError(t, pg.Migrate(testlock.Bulk(t), pool))
	_, err = pool.Exec(testlock.Long(t), createCounter)
	pool.Close()
	require.NoError(t, err)
	setUp{
		connect:     func() (fencelock.Locker, increment) { return onPostgres(t, url) },
		host:        func() []server { return []server{formerPrimary{pair.Primary}} },
		promote:     pair.Promote,
		on:          url + "&connect_timeout=2",
		keepsCounts: true,
		ttl:         sqlTTL,
	}.run(t)
}

// onPostgres opens all connections of both pools, so that they die with the host.
func onPostgres(t *testing.T, url string) (fencelock.Locker, increment) {
	locker, pool, err := pg.Open(url)
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	for range pool.Stat().MaxConns() {
		conn, dialErr := pool.Acquire(testlock.Long(t))
		require.NoError(t, dialErr)
		defer conn.Release()
	}
	fillOwnPool(t, testlock.Open(t, locker, err))
	return locker, func(ctx context.Context, token fencelock.Token) (n int, err error) {
		err = pg.WithFence(ctx, pool, counter, token, func(tx pgx.Tx) error {
			return tx.QueryRow(ctx, "SELECT n FROM counter").Scan(&n)
		})
		if err != nil {
			return 0, err
		}
		return n + 1, pg.WithFence(ctx, pool, counter, token, func(tx pgx.Tx) error {
			_, err := tx.Exec(ctx, "UPDATE counter SET n = $1", n+1)
			return err
		})
	}
}

// New connections follow the promotion, as they do behind a DNS name.
func TestMariaDB(t *testing.T) {
	inNamespace(t)
	require.NoError(t, sqldriver.SetLogger(&sqldriver.NopLogger{})) // or it logs each dead connection
	primary := testserver.StartMySQL(t, "--log-bin=binlog", "--server-id=1")
	if !primary.IsMariaDB() {
		t.Skip("MySQL has other names for the settings of its replication")
	}
	replica := primary.StartReplica(t, "--rpl-semi-sync-slave-enabled",
		"--rpl-semi-sync-slave-kill-conn-timeout=1") // STOP REPLICA dials the primary for that long
	primary.Exec("SET GLOBAL rpl_semi_sync_master_timeout = 600000")
	primary.Exec("SET GLOBAL rpl_semi_sync_master_enabled = ON")
	db, err := sql.Open("mysql", primary.DSN())
	require.NoError(t, err)
	require.NoError(t, mysql.Migrate(testlock.Bulk(t), db))
	require.NoError(t, db.Close())
	primary.Exec(createCounter)
	pointName(t, primary)
	setUp{
		connect: func() (fencelock.Locker, increment) { return onMariaDB(t, primary.Via(name+":3306")) },
		host:    func() []server { return []server{formerPrimary{primary}} },
		on:      "mysql://fencelock@" + name + "/fencelock",
		promote: func() {
			require.Eventually(t, func() bool {
				status, _ := replica.Try("SHOW REPLICA STATUS")
				return strings.Contains(strings.Join(status, ""), "has read all relay log")
			}, sqlTTL, 100*time.Millisecond)
			replica.Exec("STOP REPLICA")
			replica.Exec("SET GLOBAL read_only = OFF")
			pointName(t, replica)
		},
		keepsCounts: true,
		ttl:         sqlTTL,
	}.run(t)
}

// onMariaDB opens all connections of both pools, so that they die with the host.
func onMariaDB(t *testing.T, dsn string) (fencelock.Locker, increment) {
	locker, db, err := mysqldsn.Open(dsn)
	require.NoError(t, err)
	t.Cleanup(func() { _ = db.Close() })
	for range db.Stats().MaxOpenConnections {
		conn, dialErr := db.Conn(testlock.Long(t))
		require.NoError(t, dialErr)
		defer func() { _ = conn.Close() }()
	}
	fillOwnPool(t, testlock.Open(t, locker, err))
	return locker, func(ctx context.Context, token fencelock.Token) (n int, err error) {
		err = mysql.WithFence(ctx, db, counter, token, func(tx *sql.Tx) error {
			return tx.QueryRowContext(ctx, "SELECT n FROM counter").Scan(&n)
		})
		if err != nil {
			return 0, err
		}
		return n + 1, mysql.WithFence(ctx, db, counter, token, func(tx *sql.Tx) error {
			_, err := tx.ExecContext(ctx, "UPDATE counter SET n = ?", n+1)
			return err
		})
	}
}
