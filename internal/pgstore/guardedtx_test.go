package pgstore

import (
	"context"
	"database/sql/driver"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/option"
	"github.com/fencelock/fencelock/internal/sqlkit"
)

// recordingTx is a transaction whose COMMIT succeeds, as with a client that ignores its ctx.
type recordingTx struct {
	scriptedConn
	committed, rolledBack bool
}

func (tx *recordingTx) Commit(context.Context) error {
	tx.committed = true
	return nil
}

func (tx *recordingTx) Rollback(context.Context) error {
	tx.rolledBack = !tx.committed
	return nil
}

func (*recordingTx) IsEnded(error) bool { return false }
func (*recordingTx) IsBroken() bool     { return false }
func (*recordingTx) IsReady() bool      { return true }

// requireOptionRefused requires that WithFence and WithTxLock refuse opt, and name it.
func requireOptionRefused(t *testing.T, name string, opt fencelock.Option) {
	t.Helper()
	names, opts := []string{"a"}, []fencelock.Option{opt}
	_, err := NewFenceCall("pg.WithFence", names, []fencelock.Token{1}, opts, option.Of[string]("isolation"))
	require.ErrorContains(t, err, "pg.WithFence: option "+name)
	_, err = NewTxLockCall("pg.WithTxLock", names, opts, option.Of[string]("isolation"))
	require.ErrorContains(t, err, "pg.WithTxLock: option "+name)
}

// The server would cut a long name, which could then be that of somebody else's tables.
func TestAGuardedTransactionRefusesInvalidNamesOfTables(t *testing.T) {
	tooLong := strings.Repeat("x", maxIdentifier+1)
	requireOptionRefused(t, "Schema", Schema(""))
	requireOptionRefused(t, "Schema", Schema(tooLong))
	requireOptionRefused(t, "TablePrefix", TablePrefix(tooLong))
	requireOptionRefused(t, "Schema", Schema("a"+dollarQuote))
}

func TestNoCommitIsSentOnceTheContextHasEnded(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	tx := &recordingTx{}
	tx.rows = map[string][]scriptedRow{string(hasID): {{true}}}
	err := GuardedTx{}.RunAdmitted(ctx, tx, "1", func() error {
		cancel()
		return nil
	})
	require.False(t, tx.committed)
	require.True(t, tx.rolledBack)
	require.ErrorIs(t, err, context.Canceled)
	require.NotErrorIs(t, err, sqlkit.ErrCommitUnknown)
}

// cancelledCommit succeeds although its ctx ends, as if a cancel request had ended its wait for a
// synchronous standby.
type cancelledCommit struct {
	Tx
	cancel context.CancelFunc
}

func (c cancelledCommit) Commit(context.Context) error {
	c.cancel()
	return nil
}

func TestACommitThatSucceedsAfterItsContextHasEndedIsUnknown(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	err := GuardedTx{}.commit(ctx, cancelledCommit{cancel: cancel})
	require.ErrorIs(t, err, sqlkit.ErrCommitUnknown)
	require.ErrorIs(t, err, context.Canceled)
}

// ErrBadConn would tell the caller that nothing was sent.
func TestABadConnectionAtTheCommitInvitesNoRetry(t *testing.T) {
	err := GuardedTx{}.commit(t.Context(), failingCommit{err: driver.ErrBadConn})
	require.ErrorIs(t, err, sqlkit.ErrCommitUnknown)
	require.NotErrorIs(t, err, driver.ErrBadConn)
}
