package mysql_test

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/mysql"
)

func waitersForRows(s *testserver.MySQL) func() int {
	return func() int {
		return len(s.Strings(`SELECT id FROM information_schema.processlist
			WHERE db = database() AND info LIKE 'INSERT INTO %fencelock_rows%'`))
	}
}

// The rollback removes the row of the new name, and InnoDB turns the waiter's lock into one on the
// gap. In an empty table, that covers every other name.
func TestAWaiterForARowThatIsRolledBackBlocksNoOtherName(t *testing.T) {
	t.Parallel()
	s := database(t)
	db := dial(t, s.DSN())
	first := beginToLock(t, db)
	txLock(t, first, t.Name())
	l := open(t, mysql.NewRow, db)
	got := testlock.Want(t, waitersForRows(s), l, t.Name())
	require.NoError(t, first.Rollback())
	held := testlock.Receive(t, got)
	for i := range 4 {
		release(t, testlock.Try(t, l, fmt.Sprint(t.Name(), i)))
	}
	release(t, held)
}

// A commit would hand the row to the next TxLock in the queue.
func TestAWaiterKeepsARowThatItHasNotCreated(t *testing.T) {
	t.Parallel()
	s := database(t)
	for _, dsnParams := range []string{"clientFoundRows=false", "clientFoundRows=true"} {
		db, sp := spyOn(t, s.DSN(), params(dsnParams))
		var locks atomic.Int32
		sp.set(func(_ *spyConn, text string, send func() error) error {
			if text == "START TRANSACTION" {
				locks.Add(1)
			}
			return send()
		})
		first := beginToLock(t, dial(t, s.DSN()))
		txLock(t, first, dsnParams)
		l := open(t, mysql.NewRow, db, fencelock.TTL(time.Hour))
		got := testlock.Want(t, waitersForRows(s), l, dsnParams)
		require.NoError(t, first.Commit())
		release(t, testlock.Receive(t, got))
		require.EqualValues(t, 1, locks.Load(), dsnParams)
	}
}

// The keys are fixed. With them, a page of the table splits at a row that is held.
func TestAPageSplitAtAHeldRowBlocksNoOtherName(t *testing.T) {
	t.Parallel()
	s := testserver.StartMySQL(t, "--max-connections=200")
	migrate(t, s)
	l := open(t, mysql.NewRow, dial(t, s.DSN()), fencelock.TTL(time.Hour))
	wide := strings.Repeat("n", 1000)
	for i := range 80 {
		cycle(t, l, fmt.Sprint(wide, "held", i))
		acquire(t, l, fmt.Sprint(wide, "held", i))
	}
	for i := range 100 {
		release(t, testlock.Try(t, l, fmt.Sprint(wide, i)))
	}
}
