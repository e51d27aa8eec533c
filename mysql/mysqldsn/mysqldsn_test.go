package mysqldsn

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"fmt"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	sqldriver "github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/mysql"
)

func TestMain(m *testing.M) { testserver.Main(m) }

func open(t *testing.T, dsn string, opts ...fencelock.Option) (*mysql.Locker, *sql.DB) {
	t.Helper()
	locker, db, err := Open(dsn, opts...)
	require.NoError(t, err)
	t.Cleanup(func() { _ = db.Close() })
	return testlock.Open(t, locker, err), db
}

func TestTheDSNWinsOverTheDefaults(t *testing.T) {
	const defaults = "5s false map[autocommit:1]"
	for params, want := range map[string]string{
		"":                                 defaults,
		"?readTimeout=1m":                  defaults,
		"?timeout=30s&rejectReadOnly=true": "30s true map[autocommit:1]",
		"?timeout=0&autocommit=0":          "5s false map[autocommit:0]",
		"?AUTOCOMMIT=0":                    "5s false map[AUTOCOMMIT:0]",
		"?timeout=-1m":                     defaults,
		"?@@session.autocommit=0":          "5s false map[@@session.autocommit:0]",
		"?wsrep_retry_autocommit=3":        "5s false map[autocommit:1 wsrep_retry_autocommit:3]",
		"?wait_timeout=9":                  "5s false map[autocommit:1 wait_timeout:9]",
	} {
		c, err := configFor("app:a/b?timeout=1s&@tcp(localhost)/shop" + params)
		require.NoError(t, err, params)
		assert.Equal(t, want, fmt.Sprint(c.Timeout, c.RejectReadOnly, c.Params), params)
		assert.NotNil(t, c.DialFunc, params)
	}
}

// A service can start during an outage, and no table is created behind the back of its owner.
func TestOpenSendsNothing(t *testing.T) {
	t.Parallel()
	s := testserver.SharedMySQL(t).NewDatabase(t)
	proxy := testserver.NewProxy(t, s.Addr())
	locker, db := open(t, s.Via(proxy.Addr()))
	assert.Zero(t, proxy.Conns())

	_, err := locker.TryAcquire(testlock.Long(t), "name")
	require.ErrorContains(t, err, "Migrate")
	require.NoError(t, mysql.Migrate(testlock.Bulk(t), db))
	testlock.Cycle(t, locker, "name")
}

func TestOpenHasADefaultTTL(t *testing.T) {
	t.Parallel()
	dsn := testserver.SharedMySQL(t).NewDatabase(t).DSN()
	byDefault, db := open(t, dsn)
	given, _ := open(t, dsn, fencelock.TTL(time.Hour))
	require.NoError(t, mysql.Migrate(testlock.Bulk(t), db))
	for ttl, locker := range map[time.Duration]*mysql.Locker{45 * time.Second: byDefault, time.Hour: given} {
		testlock.Acquire(t, locker, ttl.String())
		status, err := locker.Status(testlock.Long(t), ttl.String())
		require.NoError(t, err)
		assert.InDelta(t, ttl.Seconds()-7, status.For.Seconds(), 7)
	}
}

func TestThePoolIsLimitedAndIndependentOfTheLocker(t *testing.T) {
	t.Parallel()
	locker, db := open(t, testserver.SharedMySQL(t).NewDatabase(t).DSN())
	require.NoError(t, mysql.Migrate(testlock.Bulk(t), db))
	require.Equal(t, 8, db.Stats().MaxOpenConnections)
	var all []*sql.Conn
	for range 8 {
		conn, err := db.Conn(testlock.Long(t))
		require.NoError(t, err)
		all = append(all, conn)
	}
	testlock.Cycle(t, locker, "name")
	for _, conn := range all {
		require.NoError(t, conn.Close())
	}
	require.NoError(t, locker.Close(testlock.Long(t)))
	require.Equal(t, 8, db.Stats().Idle)
	require.NoError(t, db.PingContext(testlock.Long(t)))
}

// A read-only session stands for a connection to a former primary.
func TestThePoolLeavesAFormerPrimaryAfterAMinute(t *testing.T) {
	server := testserver.SharedMySQL(t).NewDatabase(t)
	server.Exec("CREATE TABLE t (n int)")
	// The deadline of a dial would come from the bubble's clock.
	sqldriver.RegisterDialContext("timeless", func(_ context.Context, addr string) (net.Conn, error) {
		return net.Dial("tcp", addr)
	})
	defer sqldriver.DeregisterDialContext("timeless")
	synctest.Test(t, func(t *testing.T) {
		_, db := open(t, strings.Replace(server.DSN(), "tcp(", "timeless(", 1))
		exec := func(statement string) error {
			_, err := db.ExecContext(t.Context(), statement)
			return err
		}
		require.NoError(t, exec("SET SESSION TRANSACTION READ ONLY"))
		for range 6 { // the connection is never idle for long
			require.ErrorContains(t, exec("INSERT INTO t VALUES (1)"), "READ ONLY")
			time.Sleep(10*time.Second + time.Millisecond)
		}
		require.NoError(t, exec("INSERT INTO t VALUES (1)"))
	})
}

func TestTheLifetimeOfAConnectionEndsNoTransaction(t *testing.T) {
	t.Parallel()
	_, db := open(t, testserver.SharedMySQL(t).NewDatabase(t).DSN())
	ctx := testlock.Bulk(t)
	require.NoError(t, mysql.Migrate(ctx, db))
	require.NoError(t, mysql.WithTxLock(ctx, db, "name", func(tx *sql.Tx) error {
		db.SetConnMaxLifetime(time.Nanosecond)
		require.NoError(t, db.PingContext(ctx))
		_, err := tx.ExecContext(ctx, "DO 1")
		return err
	}))
	require.Zero(t, db.Stats().OpenConnections)
}

// With rejectReadOnly, the error would be "bad connection", and the transaction would end.
func TestThePoolPassesOnARefusedWrite(t *testing.T) {
	t.Parallel()
	_, db := open(t, testserver.SharedMySQL(t).NewDatabase(t).DSN())
	require.NoError(t, mysql.Migrate(testlock.Bulk(t), db))
	tx, err := db.BeginTx(testlock.Long(t), &sql.TxOptions{ReadOnly: true})
	require.NoError(t, err)
	_, err = tx.ExecContext(testlock.Long(t), "DELETE FROM fencelock_fences")
	assert.ErrorContains(t, err, "READ ONLY")
	require.NoError(t, tx.Commit())
}

// Tunnels and the connectors of cloud providers register such a network.
func TestEachKindOfTCPGetsOurDialer(t *testing.T) {
	for _, network := range []string{"tcp", "tcp4", "tcp6"} {
		c, err := configFor("app@" + network + "(db:3306)/shop")
		require.NoError(t, err)
		assert.NotNil(t, c.DialFunc, network)
	}
}

func TestANetworkKeepsItsRegisteredDialer(t *testing.T) {
	t.Parallel()
	sqldriver.RegisterDialContext("tunnel", func(ctx context.Context, addr string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "tcp", addr)
	})
	defer sqldriver.DeregisterDialContext("tunnel")
	dsn := testserver.SharedMySQL(t).NewDatabase(t).DSN()
	require.Contains(t, dsn, "tcp(")
	_, db := open(t, strings.Replace(dsn, "tcp(", "tunnel(", 1))
	require.NoError(t, db.PingContext(testlock.Long(t)))
}

func TestALoginWithoutAnAnswerEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sqldriver.RegisterDialContext("silent", func(context.Context, string) (net.Conn, error) {
			client, _ := net.Pipe()
			return client, nil
		})
		defer sqldriver.DeregisterDialContext("silent")
		_, db := open(t, "app@silent(server)/shop")
		began := time.Now()
		err := db.PingContext(t.Context())
		require.ErrorContains(t, err, "the login got no answer within 20s")
		require.NotErrorIs(t, err, driver.ErrBadConn)
		require.Equal(t, 20*time.Second, time.Since(began))
	})
}

// TestMain notices if one of these leaves a pool open.
func TestOpenSaysWhatIsWrong(t *testing.T) {
	for dsn, want := range map[string]string{
		"app:hunter@tcp(localhost)/shop?timeout=5":         "missing unit",
		"app:hunter@tcp(localhost)/shop?tls=verify":        "unknown config name",
		"app:hunter@tcp(localhost)/shop?loc=Europe/Berlin": "escape",
		"mysql://app:hunter@localhost:3306/shop":           "user:password@tcp(host:3306)/database",
	} {
		_, _, err := Open(dsn)
		if assert.ErrorContains(t, err, want, dsn) {
			assert.NotContains(t, err.Error(), "hunter", dsn)
		}
	}
	_, _, err := Open("app@tcp(localhost)/shop", fencelock.TTL(45))
	assert.ErrorContains(t, err, "too short")
	_, _, err = Open("app@tcp(localhost)/shop", mysql.TablePrefix(strings.Repeat("x", 64)))
	assert.ErrorContains(t, err, "TablePrefix")
	_, _, err = Open("app@tcp(localhost)/shop", nil)
	assert.ErrorContains(t, err, "option 0 is nil")
}
