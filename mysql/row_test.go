package mysql_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/mysql"
)

// The rollback removes the row of the new name, and InnoDB turns the waiter's lock into one on the
// gap. In an empty table, that covers every other name.
func TestAWaiterForARowThatIsRolledBackBlocksNoOtherName(t *testing.T) {
	t.Parallel()
	s := database(t)
	db := dial(t, s.DSN())
	first := beginToLock(t, db)
	txLock(t, first, t.Name())
	l := open(t, mysql.NewRow, db)
	waiting := func() int {
		return len(s.Strings(`SELECT id FROM information_schema.processlist
			WHERE db = database() AND info LIKE 'INSERT INTO %fencelock_rows%'`))
	}
	got := testlock.Want(t, waiting, l, t.Name())
	require.NoError(t, first.Rollback())
	held := testlock.Receive(t, got)
	for i := range 4 {
		release(t, testlock.Try(t, l, fmt.Sprint(t.Name(), i)))
	}
	release(t, held)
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
