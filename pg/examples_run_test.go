package pg_test

import (
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/test/testlock"
)

func TestExamples(t *testing.T) {
	db := database(t)
	t.Setenv("DATABASE_URL", db.URL())
	db.Exec("CREATE TABLE stock (item varchar(9) PRIMARY KEY, units int)")
	db.Exec("INSERT INTO stock VALUES ('mug', 2)")
	db.Exec("CREATE TABLE invoices (id int PRIMARY KEY, total int, paid int)")
	db.Exec("INSERT INTO invoices VALUES (7, 100, 0)")
	db.Exec("CREATE TABLE documents (id int PRIMARY KEY, title text, fence_token bigint NOT NULL DEFAULT 0)")
	db.Exec("GRANT ALL ON stock, invoices, documents TO PUBLIC")

	require.Regexp(t, `^working with token \d+\n$`, testlock.Printed(t, ExampleOpen))
	require.Regexp(t, `^working with token \d+\n$`, testlock.Printed(t, ExampleOpenLease))
	require.Regexp(t, `^working with token \d+\n$`, testlock.Printed(t, ExampleNewLease))
	require.Regexp(t, `^working on job/\d\n$`, testlock.Printed(t, ExampleLocker_TryAny))
	require.Regexp(t, `^\d+\n$`, testlock.Printed(t, ExampleNewTokens))
	require.Regexp(t, `^\d+\n$`, testlock.Printed(t, ExampleNewOptimisticTokens))
	require.Regexp(t, `^0 names`, testlock.Printed(t, ExamplePrune))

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
	for i, example := range []func(){ExampleWithTxLock, ExampleWithFence, ExampleNewFence, ExampleStaleOrMissing} {
		assert.Contains(t, testlock.Logged(example), "does not exist", "example %d hides the error", i)
	}
	db.Exec("DELETE FROM fencelock_locks")
	db.Exec("ALTER TABLE fencelock_locks ADD CONSTRAINT refuse_all CHECK (name = '')")
	assert.Contains(t, testlock.Logged(ExampleOpenLease), "refuse_all")
	assert.Contains(t, testlock.Logged(ExampleNewLease), "refuse_all")
}

// A checkout takes the last mug in one statement, without the lock, and commits while we wait.
func TestTheExampleOfWithTxLockDoesNotSellWhatACheckoutHasTaken(t *testing.T) {
	db := database(t)
	t.Setenv("DATABASE_URL", db.URL())
	db.Exec("CREATE TABLE stock (item varchar(9) PRIMARY KEY, units int)")
	db.Exec("INSERT INTO stock VALUES ('mug', 1)")
	db.Exec("GRANT ALL ON stock TO PUBLIC")
	checkout, err := connect(t, db.URL()).Begin(t.Context())
	require.NoError(t, err)
	defer checkout.Rollback(t.Context())
	_, err = checkout.Exec(t.Context(), "UPDATE stock SET units = units - 1 WHERE units > 0")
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
		assert.NoError(t, checkout.Commit(t.Context()))
	})
	require.Equal(t, "sold out\n", testlock.Printed(t, ExampleWithTxLock))
}

// An open transaction has added a line that refers to the mug.
func TestTheExampleOfWithTxLockDoesNotWaitForAForeignKey(t *testing.T) {
	db := database(t)
	t.Setenv("DATABASE_URL", db.URL()+"&lock_timeout=10s") // the example would wait forever
	db.Exec("CREATE TABLE stock (item varchar(9) PRIMARY KEY, units int)")
	db.Exec("CREATE TABLE lines (item varchar(9) REFERENCES stock)")
	db.Exec("INSERT INTO stock VALUES ('mug', 1)")
	db.Exec("GRANT ALL ON stock, lines TO PUBLIC")
	_, err := begin(t, connect(t, db.URL())).Exec(t.Context(), "INSERT INTO lines VALUES ('mug')")
	require.NoError(t, err)
	require.Equal(t, "sold\n", testlock.Printed(t, ExampleWithTxLock))
}
