package pgstore

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/sqlkit"
)

type deniedError struct{}

func (deniedError) Error() string    { return "permission denied" }
func (deniedError) SQLState() string { return Denied }

// deniedConn denies every statement but the search for other tenants, which fails with the error
// of search.
type deniedConn struct {
	scriptedConn
	search func() error
}

func (c *deniedConn) Unprepared() Querier { return c }

func (c *deniedConn) Query(_ context.Context, sql string, _ []any, _ func(Scanner) error) error {
	if sql == renewsAnywhere {
		return c.search()
	}
	return deniedError{}
}

// Otherwise a denied tenant with short deadlines would use up the replacements, and close the
// connections that renew the leases of the other tenants.
func TestACallerThatGivesUpDuringTheSearchForTenantsReplacesNoConnection(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	conn := &deniedConn{search: func() error { return errNoReply }}
	db := NewDB(scriptedPool{conn: conn}, scriptedTables(t))
	db.replacements = new(sqlkit.Replacements)
	require.True(t, db.replacesUser(ctx, conn, deniedError{}), "the caller is still waiting")

	conn.search = func() error {
		cancel()
		return ctx.Err()
	}
	require.False(t, db.replacesUser(ctx, conn, deniedError{}))
}
