package mysql_test

import (
	"context"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/mysql"
)

// If ctx ends just as a reply arrives, go-sql-driver closes the connection and reports success.
func TestNoLockIsGrantedOnASessionThatItsCtxHasClosed(t *testing.T) {
	t.Parallel()
	_, dsn := setUp{}.start(t)
	db, wire := spyOn(t, dsn)
	l := open(t, mysql.NewAdvisory, db)
	ctx, cancel := context.WithCancel(long(t))
	defer cancel()
	wire.set(func(c *spyConn, text string, send func() error) error {
		err := send()
		if strings.Contains(text, "first_token = IF") { // the last statement of a grant
			wire.set(nil)
			cancel()
			c.Close()
		}
		return err
	})
	_, err := l.Acquire(ctx, t.Name())
	require.ErrorIs(t, err, context.Canceled)
	testlock.Cycle(t, l, t.Name())
}
