package pgsql_test

import (
	"database/sql"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

func TestExamples(t *testing.T) {
	db := testserver.SharedPostgres(t).NewDatabase(t)
	t.Setenv("DATABASE_URL", db.URL())
	db.Exec("CREATE TABLE stock (item varchar(9) PRIMARY KEY, units int)")
	db.Exec("INSERT INTO stock VALUES ('mug', 2)")
	db.Exec("CREATE TABLE invoices (id bigint PRIMARY KEY, total int, paid int)")
	db.Exec("INSERT INTO invoices VALUES (7, 100, 0)")
	db.Exec("GRANT ALL ON stock, invoices TO PUBLIC")

	require.Empty(t, testlock.Printed(t, Example))
	require.Equal(t, []string{"100"}, db.Strings("SELECT paid FROM invoices"))
	for _, want := range []string{"sold\n", "sold\n", "sold out\n"} {
		require.Equal(t, want, testlock.Printed(t, ExampleWithTxLock))
	}

	db.Exec("DROP TABLE stock, invoices")
	for i, example := range []func(){Example, ExampleWithTxLock} {
		assert.Contains(t, testlock.Logged(example), "does not exist", "example %d hides the error", i)
	}
}

// A checkout takes the last mug in one statement, without the lock, and commits while we wait.
func TestTheExampleOfWithTxLockDoesNotSellWhatACheckoutHasTaken(t *testing.T) {
	db := testserver.SharedPostgres(t).NewDatabase(t)
	t.Setenv("DATABASE_URL", db.URL())
	db.Exec("CREATE TABLE stock (item varchar(9) PRIMARY KEY, units int)")
	db.Exec("INSERT INTO stock VALUES ('mug', 1)")
	db.Exec("GRANT ALL ON stock TO PUBLIC")
	pool, err := sql.Open("pgx", db.URL())
	require.NoError(t, err)
	defer pool.Close()
	checkout, err := pool.BeginTx(t.Context(), nil)
	require.NoError(t, err)
	_, err = checkout.Exec("UPDATE stock SET units = units - 1 WHERE units > 0")
	require.NoError(t, err)

	var commit sync.WaitGroup
	defer commit.Wait()
	commit.Go(func() {
		const waiters = `SELECT pid FROM pg_stat_activity
			WHERE datname = current_database() AND wait_event_type = 'Lock'`
		assert.Eventually(t, func() bool {
			rows, _ := db.Try(waiters)
			return len(rows) > 0
		}, time.Minute, 10*time.Millisecond)
		assert.NoError(t, checkout.Commit())
	})
	require.Equal(t, "sold out\n", testlock.Printed(t, ExampleWithTxLock))
}

// An open transaction has added a line that refers to the mug.
func TestTheExampleOfWithTxLockDoesNotWaitForAForeignKey(t *testing.T) {
	db := testserver.SharedPostgres(t).NewDatabase(t)
	t.Setenv("DATABASE_URL", db.URL()+"&lock_timeout=10s") // the example would wait forever
	db.Exec("CREATE TABLE stock (item varchar(9) PRIMARY KEY, units int)")
	db.Exec("CREATE TABLE lines (item varchar(9) REFERENCES stock)")
	db.Exec("INSERT INTO stock VALUES ('mug', 1)")
	db.Exec("GRANT ALL ON stock, lines TO PUBLIC")
	pool, err := sql.Open("pgx", db.URL())
	require.NoError(t, err)
	defer pool.Close()
	order, err := pool.BeginTx(t.Context(), nil)
	require.NoError(t, err)
	defer order.Rollback()
	_, err = order.Exec("INSERT INTO lines VALUES ('mug')")
	require.NoError(t, err)
	require.Equal(t, "sold\n", testlock.Printed(t, ExampleWithTxLock))
}
