package mysql_test

import (
	"testing"

	driver "github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/mysql"
)

// The spy is a stand-in for ProxySQL, which the tests cannot install.
func TestTheErrorOfAProxyThatSplitsReadsSaysWhatToDo(t *testing.T) {
	t.Parallel()
	db, sp := spyOn(t, database(t).DSN())
	sp.set(func(*spyConn, string, func() error) error { return &driver.MySQLError{Number: 9006} })
	_, err := open(t, mysql.NewLease, db).TryAcquire(long(t), "n")
	require.ErrorContains(t, err, "all go to the primary")
}
