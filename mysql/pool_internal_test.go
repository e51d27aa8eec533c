package mysql

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// askedServer counts its queries, and answers each as it would poolVariablesSQL.
type askedServer struct {
	driver.Connector
	driver.Conn
	queries atomic.Int64
	dead    atomic.Bool // the next query finds its connection dead
}

type variablesRow struct{}

func (s *askedServer) Connect(context.Context) (driver.Conn, error) { return s, nil }
func (*askedServer) Close() error                                   { return nil }

func (s *askedServer) QueryContext(context.Context, string, []driver.NamedValue) (driver.Rows, error) {
	if s.dead.Swap(false) {
		return nil, driver.ErrBadConn
	}
	s.queries.Add(1)
	time.Sleep(time.Millisecond)
	return variablesRow{}, nil
}

func (variablesRow) Columns() []string { return make([]string, 3) }
func (variablesRow) Close() error      { return nil }

func (variablesRow) Next(dest []driver.Value) error {
	dest[0], dest[1], dest[2] = "1", "NO_CHAIN", "0"
	return nil
}

func TestCallersThatWaitForAConnectionDoNotAskAboutAutocommitAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := new(askedServer)
		db := sql.OpenDB(server)
		defer db.Close()
		db.SetMaxOpenConns(4)
		p := newPool(db)
		var callers sync.WaitGroup
		for range 200 {
			callers.Go(func() { assert.NoError(t, p.learnAutocommit(t.Context())) })
			synctest.Wait()
		}
		callers.Wait()
		require.LessOrEqual(t, server.queries.Load(), int64(4))
	})
}

func TestTheQuestionAboutAutocommitSurvivesADeadConnection(t *testing.T) {
	server := new(askedServer)
	server.dead.Store(true)
	db := sql.OpenDB(server)
	defer db.Close()
	require.NoError(t, newPool(db).learnAutocommit(t.Context()))
}
