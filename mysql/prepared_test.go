package mysql_test

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/testserver"
	"github.com/fencelock/fencelock/mysql"
)

// To close a prepared statement, database/sql waits for the present user of its connection, and no context ends that wait. So
// Acquire must not close one, even if several goroutines need the same statement for the first time.
func TestAcquireClosesNoPreparedStatement(t *testing.T) {
	server := testserver.StartMySQL(t)
	migrate(t, server)
	proxy := testserver.NewProxy(t, server.Addr())
	db := dial(t, server.Via(proxy.Addr()))
	db.SetConnMaxIdleTime(0)
	l := open(t, mysql.NewLease, db)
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
