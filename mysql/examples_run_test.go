package mysql_test

import (
	"database/sql"
	"sync"
	"testing"
	"time"

	driver "github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/test/testlock"
)

func TestExamples(t *testing.T) {
	db := database(t)
	config, err := driver.ParseDSN(db.DSN())
	require.NoError(t, err)
	config.ClientFoundRows = true // for ExampleStaleOrMissing
	t.Setenv("MYSQL_DSN", config.FormatDSN())
	db.Exec("CREATE TABLE stock (item varchar(9) PRIMARY KEY, units int)")
	db.Exec("INSERT INTO stock VALUES ('mug', 2)")
	db.Exec("CREATE TABLE invoices (id int PRIMARY KEY, total int, paid int)")
	db.Exec("INSERT INTO invoices VALUES (7, 100, 0)")
	db.Exec("CREATE TABLE documents (id int PRIMARY KEY, title text, fence_token bigint NOT NULL DEFAULT 0)")

	require.Regexp(t, `^working with token \d+\n$`, testlock.Printed(t, ExampleOpenLease))
	require.Regexp(t, `^working with token \d+\n$`, testlock.Printed(t, ExampleNewLease))
	require.Regexp(t, `^working on job/\d\n$`, testlock.Printed(t, ExampleLocker_TryAny))
	require.Regexp(t, `^\d+\n$`, testlock.Printed(t, ExampleNewTokens))
	require.Regexp(t, `^\d+\n$`, testlock.Printed(t, ExampleNewOptimisticTokens))
	require.Regexp(t, `^0 names`, testlock.Printed(t, ExamplePrune))
	require.Regexp(t, `^working with token \d+\n$`, testlock.Printed(t, ExampleNewAdvisory))
	require.Regexp(t, `^working with token \d+\n$`, testlock.Printed(t, ExampleNewRow))
	if !testing.Short() {
		require.Contains(t, testlock.Logged(ExampleLocker_Check), "trial")
	}

	require.Equal(t, "sold\n", testlock.Printed(t, ExampleWithTxLock))
	require.Equal(t, "sold\n", testlock.Printed(t, ExampleWithTxLock))
	require.Equal(t, "sold out\n", testlock.Printed(t, ExampleWithTxLock))
	require.Empty(t, testlock.Printed(t, ExampleTxLock))
	require.Equal(t, []string{"10"}, db.Strings("SELECT units FROM stock"))

	require.Empty(t, testlock.Printed(t, ExampleNewFence))
	require.Equal(t, "paid\n", testlock.Printed(t, ExampleWithFence))
	require.Equal(t, []string{"110"}, db.Strings("SELECT paid FROM invoices"))
	db.Exec("UPDATE fencelock_fences SET claimed = claimed * 2")
	require.Contains(t, testlock.Printed(t, ExampleNewFence), "later holder")
	require.Contains(t, testlock.Logged(ExampleWithFence), "is stale")

	require.Equal(t, "there is no such document\n", testlock.Printed(t, ExampleStaleOrMissing))
	db.Exec("INSERT INTO documents (id) VALUES (7)")
	for range 2 { // the second UPDATE changes no value
		require.Equal(t, "saved\n", testlock.Printed(t, ExampleStaleOrMissing))
	}
	require.Equal(t, []string{"Plan"}, db.Strings("SELECT title FROM documents"))
	db.Exec("UPDATE documents SET fence_token = fence_token + 1")
	require.Contains(t, testlock.Printed(t, ExampleStaleOrMissing), "later holder")

	db.Exec("DELETE FROM fencelock_fences")
	db.Exec("DROP TABLE documents, invoices, stock")
	for i, example := range []func(){ExampleWithTxLock, ExampleWithFence, ExampleStaleOrMissing} {
		assert.Contains(t, testlock.Logged(example), "doesn't exist", "example %d hides the error", i)
	}
	db.Exec("DELETE FROM fencelock_locks")
	db.Exec("ALTER TABLE fencelock_locks ADD CONSTRAINT refuse_all CHECK (name = '')")
	assert.Contains(t, testlock.Logged(ExampleOpenLease), "refuse_all")
	assert.Contains(t, testlock.Logged(ExampleNewLease), "refuse_all")
}

// A checkout takes the last mug in one statement, without the lock, and commits while we wait.
func TestTheExampleOfWithTxLockDoesNotSellWhatACheckoutHasTaken(t *testing.T) {
	db := database(t)
	t.Setenv("MYSQL_DSN", db.DSN())
	db.Exec("CREATE TABLE stock (item varchar(9) PRIMARY KEY, units int)")
	db.Exec("INSERT INTO stock VALUES ('mug', 1)")
	pool, err := sql.Open("mysql", db.DSN())
	require.NoError(t, err)
	defer pool.Close()
	checkout, err := pool.BeginTx(t.Context(), nil)
	require.NoError(t, err)
	_, err = checkout.Exec("UPDATE stock SET units = units - 1 WHERE units > 0")
	require.NoError(t, err)

	var commit sync.WaitGroup
	defer commit.Wait()
	commit.Go(func() {
		const waiters = `SELECT id FROM information_schema.processlist
			WHERE db = DATABASE() AND id <> CONNECTION_ID()
			AND info LIKE '% stock %' AND info LIKE '%UPDATE%'`
		assert.Eventually(t, func() bool {
			rows, _ := db.Try(waiters)
			return len(rows) > 0
		}, time.Minute, 10*time.Millisecond)
		assert.NoError(t, checkout.Commit())
	})
	require.Equal(t, "sold out\n", testlock.Printed(t, ExampleWithTxLock))
}
