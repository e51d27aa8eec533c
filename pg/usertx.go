package pg

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"sync/atomic"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/fencelock/fencelock/internal/pgstore"
)

// userTx is the pgx.Tx that WithFence and WithTxLock give to their function, or a nested
// transaction in that. A transaction of pgx's own cannot begin and commit with unprepared batches.
type userTx struct {
	pgx.Tx // always closedTx, which answers the methods that a later pgx may add

	shared    *transaction
	savepoint string // empty in the outermost one
	ended     bool   // only for a savepoint
}

// transaction is the state that a userTx shares with those that are nested in it.
type transaction struct {
	conn       *pgx.Conn
	first      *preparingBatcher
	id         string // from the admission
	ended      bool
	savepoints int  // how many have been made
	unpinned   bool // the last request may have rolled back to a savepoint; see pinToPrimary

	// mayLackCheck says that the function may have dropped our prepared statements. It is atomic
	// because another goroutine may call Conn, as for a CancelRequest.
	mayLackCheck atomic.Bool

	ctx          context.Context //nolint:containedctx // that of the call; LargeObjects takes none
	largeObjects pgx.Tx          // nil until LargeObjects is called
}

// closedTx answers every call with pgx.ErrTxClosed.
var closedTx = func() pgx.Tx {
	var b pgx.Batch
	b.BeginTx(pgx.TxOptions{})
	return pgx.FailedBatchResults(&b, pgx.ErrTxClosed).Tx()
}()

func newUserTx(ctx context.Context, first *preparingBatcher, id string) *userTx {
	return &userTx{Tx: closedTx, shared: &transaction{conn: first.conn, first: first, id: id, ctx: ctx}}
}

func (t *userTx) isEnded() bool { return t.ended || t.shared.ended }

func (t *userTx) Begin(ctx context.Context) (pgx.Tx, error) {
	if t.isEnded() {
		return nil, pgx.ErrTxClosed
	}
	t.shared.savepoints++
	name := "sp_" + strconv.Itoa(t.shared.savepoints)
	if _, err := t.Exec(ctx, "SAVEPOINT "+name); err != nil {
		return nil, err
	}
	return &userTx{Tx: closedTx, shared: t.shared, savepoint: name}, nil
}

func (t *userTx) Commit(ctx context.Context) error {
	switch {
	case t.isEnded():
		return pgx.ErrTxClosed
	case t.savepoint != "":
		return t.endNested(ctx, "RELEASE SAVEPOINT ")
	case t.shared.conn.PgConn().TxStatus() == 'E':
		return cmp.Or(t.Rollback(ctx), pgx.ErrTxCommitRollback)
	}
	defer t.shared.end(ctx)
	return pgstore.CommitAdmitted(ctx, t.shared.committer(), t.shared.id)
}

func (t *userTx) Rollback(ctx context.Context) error {
	switch {
	case t.isEnded():
		return pgx.ErrTxClosed
	case t.savepoint != "":
		return t.endNested(ctx, "ROLLBACK TO SAVEPOINT ")
	}
	defer t.shared.end(ctx)
	_, err := t.Exec(ctx, "ROLLBACK")
	return err
}

func (t *userTx) endNested(ctx context.Context, command string) error {
	_, err := t.Exec(ctx, command+t.savepoint)
	t.ended = true
	return err
}

// end follows COMMIT or ROLLBACK. If that has left the transaction open, it closes the connection.
func (t *transaction) end(ctx context.Context) {
	t.ended = true
	if t.conn.PgConn().TxStatus() != 'I' {
		_ = t.conn.Close(ctx)
	}
	if t.largeObjects != nil {
		_ = t.largeObjects.Commit(ctx) // even if it fails, they can no longer use the connection
	}
}

// LargeObjects needs a transaction of pgx's own, because nothing else can make a pgx.LargeObjects.
// That one begins and commits with an empty statement, so on the server it is part of ours.
func (t *userTx) LargeObjects() pgx.LargeObjects {
	if t.isEnded() {
		return closedTx.LargeObjects()
	}
	if t.shared.largeObjects == nil {
		const empty = "-- large objects"
		var b pgx.Batch // Conn.BeginTx would close a connection that is busy with rows
		b.BeginTx(pgx.TxOptions{BeginQuery: empty, CommitQuery: empty})
		results := t.SendBatch(t.shared.ctx, &b)
		_ = results.Close() // if the cause lasts, the first call on the objects fails, too
		t.shared.largeObjects = results.Tx()
	}
	return t.shared.largeObjects.LargeObjects()
}

func (t *userTx) Conn() *pgx.Conn {
	t.shared.mayLackCheck.Store(true) // the caller may call DeallocateAll
	return t.shared.conn
}

// committer returns the batcher for the check and the COMMIT.
func (t *transaction) committer() pgstore.Batcher {
	if t.mayLackCheck.Load() {
		return batcher{t.conn}
	}
	return t.first.forCommit()
}

// executor is what pgx.Conn and pgx.Tx have in common.
type executor interface {
	Exec(context.Context, string, ...any) (pgconn.CommandTag, error)
	Query(context.Context, string, ...any) (pgx.Rows, error)
	QueryRow(context.Context, string, ...any) pgx.Row
	SendBatch(context.Context, *pgx.Batch) pgx.BatchResults
	Prepare(context.Context, string, string) (*pgconn.StatementDescription, error)
	CopyFrom(context.Context, pgx.Identifier, []string, pgx.CopyFromSource) (int64, error)
}

// executor returns the connection only until t has ended. Afterwards, somebody else may have it.
// sql are the statements of the request whose command tags we will not see.
func (t *userTx) executor(ctx context.Context, sql ...string) executor {
	if t.isEnded() {
		return closedTx
	}
	if c := t.shared.conn.PgConn(); t.shared.unpinned && !c.IsBusy() && c.TxStatus() == 'T' {
		_ = pinToPrimary(ctx, t.shared.conn) // after a failure, the request finds the connection closed
		t.shared.unpinned = false
	}
	t.shared.unpinned = t.shared.unpinned || slices.ContainsFunc(sql, mayRollBack)
	return t.shared.conn
}

func (t *userTx) Exec(ctx context.Context, sql string, args ...any) (pgconn.CommandTag, error) {
	tag, err := t.executor(ctx).Exec(ctx, sql, args...)
	if tag.String() == "DEALLOCATE ALL" {
		t.shared.mayLackCheck.Store(true)
	}
	if err == nil && tag.String() == "ROLLBACK" && t.shared.conn.PgConn().TxStatus() == 'T' {
		return tag, pinToPrimary(ctx, t.shared.conn)
	}
	return tag, err
}

func (t *userTx) Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error) {
	return t.executor(ctx, sql).Query(ctx, sql, args...)
}

func (t *userTx) QueryRow(ctx context.Context, sql string, args ...any) pgx.Row {
	return t.executor(ctx, sql).QueryRow(ctx, sql, args...)
}

func (t *userTx) SendBatch(ctx context.Context, b *pgx.Batch) pgx.BatchResults {
	sql := make([]string, len(b.QueuedQueries))
	for i, q := range b.QueuedQueries {
		sql[i] = q.SQL
	}
	return t.executor(ctx, sql...).SendBatch(ctx, b)
}

func (t *userTx) Prepare(ctx context.Context, name, sql string) (*pgconn.StatementDescription, error) {
	return t.executor(ctx).Prepare(ctx, name, sql)
}

func (t *userTx) CopyFrom(ctx context.Context, table pgx.Identifier, columns []string, rows pgx.CopyFromSource) (int64, error) {
	return t.executor(ctx).CopyFrom(ctx, table, columns, rows)
}
