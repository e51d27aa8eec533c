package mysql_test

import (
	"context"
	"database/sql"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	driver "github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/mysql"
)

// The errors of a commit that loses against one on another node of a replication group.
var (
	groupRefused  = &driver.MySQLError{Number: 3101, Message: "Plugin instructed the server to rollback the current transaction."}
	groupDeadlock = &driver.MySQLError{Number: 1180, Message: "Got error 149 - 'Lock deadlock; Retry transaction' during COMMIT"}
)

func isWrite(text string) bool {
	return strings.HasPrefix(text, "INSERT") || strings.HasPrefix(text, "UPDATE")
}

func isTake(text string) bool { return isWrite(text) && strings.Contains(text, "lease_token") }

func TestLeasesAndTokensRepeatAStatementAfterAConflictInAGroup(t *testing.T) {
	t.Parallel()
	for _, conflict := range []error{groupRefused, groupDeadlock} {
		db, sp := spyOn(t, database(t).DSN())
		var writes atomic.Int32
		sp.set(func(_ *spyConn, text string, send func() error) error {
			if isWrite(text) && writes.Add(1)%2 == 1 {
				return conflict
			}
			return send()
		})
		cycle(t, open(t, mysql.NewLease, db, fencelock.TTL(time.Hour)), "n")

		tokens, err := mysql.NewTokens(db)
		require.NoError(t, err)
		_, err = tokens.Next(long(t), "n")
		require.NoError(t, err)
	}
}

// A node that leaves its group refuses a commit that the other nodes have accepted, and is then
// read-only. The clean-up reaches another node.
func TestAGrantThatAGroupHasNotConfirmedIsUndone(t *testing.T) {
	t.Parallel()
	s := database(t)
	db, sp := spyOn(t, s.DSN())
	var left atomic.Bool
	sp.set(func(_ *spyConn, text string, send func() error) error {
		if !isTake(text) {
			return send()
		}
		if left.Swap(true) {
			return &driver.MySQLError{Number: 1290}
		}
		if err := send(); err != nil {
			return err
		}
		return groupRefused
	})
	_, err := open(t, mysql.NewLease, db, fencelock.TTL(time.Hour)).TryAcquire(long(t), "n")
	require.ErrorContains(t, err, "read-only")
	cycle(t, open(t, mysql.NewLease, dial(t, s.DSN())), "n")
}

func TestWithFenceRepeatsAnAdmissionThatAnotherNodeHasRolledBack(t *testing.T) {
	t.Parallel()
	db, sp := spyOn(t, database(t).DSN())
	var refused atomic.Bool
	sp.set(func(_ *spyConn, text string, send func() error) error {
		if isWrite(text) && !refused.Swap(true) {
			return groupDeadlock
		}
		return send()
	})
	require.NoError(t, mysql.WithFence(long(t), db, "n", 7, nothing))
	require.ErrorIs(t, mysql.WithFence(long(t), db, "n", 6, nothing), fencelock.ErrStale)
}

func TestALeaseThatAGroupKeepsRefusingNamesTheLikelyCause(t *testing.T) {
	t.Parallel()
	db, sp := spyOn(t, database(t).DSN())
	sp.set(func(_ *spyConn, text string, send func() error) error {
		if isTake(text) {
			return groupRefused
		}
		return send()
	})
	_, err := open(t, mysql.NewLease, db, fencelock.TTL(time.Hour)).TryAcquire(long(t), "n")
	require.ErrorIs(t, err, groupRefused)
	require.ErrorContains(t, err, "lags behind")
}

// With Wait, the call commits the row of a new name before it locks it.
func TestWithTxLockGoesOnIfAnotherNodeCreatesTheRowOfItsName(t *testing.T) {
	t.Parallel()
	db, sp := spyOn(t, database(t).DSN())
	var refused atomic.Bool
	sp.set(func(c *spyConn, text string, send func() error) error {
		if !strings.HasPrefix(text, "COMMIT AND CHAIN") || refused.Swap(true) {
			return send()
		}
		if _, err := c.driverConn.ExecContext(context.Background(), "ROLLBACK", nil); err != nil {
			return err
		}
		return groupRefused
	})
	calls := 0
	count := func(*sql.Tx) error { calls++; return nil }
	require.NoError(t, mysql.WithTxLock(long(t), db, "n", count, fencelock.Wait(time.Minute)))
	require.True(t, refused.Load())
	require.Equal(t, 1, calls)
}
