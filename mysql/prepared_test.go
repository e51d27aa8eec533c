package mysql_test

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/mysql"
)

// These need a server of their own, because they read its counters.
func TestPreparedStatements(t *testing.T) {
	t.Parallel()
	s := testserver.StartMySQL(t)
	migrate(t, s)
	t.Run("Acquire closes none", func(t *testing.T) { acquireClosesNoStatement(t, s) })
	t.Run("they last while the Locker is used", func(t *testing.T) { statementsArePrepared(t, s) })
}

// The statements of a lease are prepared, for as long as it is used, where the server allows it.
func statementsArePrepared(t *testing.T, s *testserver.MySQL) {
	db := dial(t, s.DSN())
	db.SetConnMaxIdleTime(0)
	none := func() bool { return s.Count("Prepared_stmt_count") == 0 }
	eventually(t, none, "earlier connections end")
	l := open(t, mysql.NewLease, db, fencelock.TTL(time.Hour))
	cycle(t, l, "n")
	require.False(t, none())
	require.NoError(t, l.Close(long(t)))
	eventually(t, none, "the server to forget the statements")
	s.Exec("SET GLOBAL max_prepared_stmt_count = 0")
	l = open(t, mysql.NewLease, db, fencelock.TTL(time.Hour))
	cycle(t, l, "n")
	require.True(t, none())
}

// To close a prepared statement, database/sql waits for the present user of its connection, and no context ends that wait. So
// Acquire must not close one, even if several goroutines need the same statement for the first time.
func acquireClosesNoStatement(t *testing.T, server *testserver.MySQL) {
	proxy := testserver.NewProxy(t, server.Addr())
	db := dial(t, server.Via(proxy.Addr()))
	db.SetConnMaxIdleTime(0)
	l := open(t, mysql.NewLease, db, fencelock.TTL(time.Hour))
	testserver.Link{Proxy: proxy}.Delay(20 * time.Millisecond) // so that the calls overlap
	before := server.Count("Com_stmt_close")
	var calls sync.WaitGroup
	for i := range 8 {
		calls.Go(func() {
			_, err := l.Acquire(long(t), fmt.Sprint(i))
			assert.NoError(t, err)
		})
	}
	calls.Wait()
	require.Equal(t, before, server.Count("Com_stmt_close"))
}
