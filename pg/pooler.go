package pg

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/fencelock/fencelock/internal/backoff"
	"github.com/fencelock/fencelock/internal/session"
)

var errTransactionPooling = errors.New("the pool connects through a pooler, such as PgBouncer or Pgpool-II, that can use another server session for each " +
	"transaction or statement, but this kind of lock needs a session that stays the same; use NewLease or TxLock " +
	"(for the command, a URL without +advisory or +row)")

// pooledBySession is for a connection c to a pooler. It returns the process of the server that serves c until c is closed, or
// errTransactionPooling if the pooler may use another process for each transaction. To find out, a second connection begins
// transactions. If the pooler assigns processes to transactions, the second connection gets the process of c, at once or, if the
// pooler uses its processes in turn, in the second transaction. Or c gets another process.
//
// A busy pooler can pass this test by chance; settings.go has the second line of defence.
//
// If the second connection does not soon get a process, the error is errPoolerFull.
func (d *database) pooledBySession(ctx context.Context, c *pgx.Conn) (pid int64, err error) {
	before, err := backend(ctx, c)
	if err != nil {
		return 0, err
	}
	start := time.Now()
	if _, err := backend(ctx, c); err != nil {
		return 0, err
	}
	callerCtx := ctx
	ctx, cancel := context.WithTimeout(ctx, time.Second+20*time.Since(start)) // more if the server is far away
	defer cancel()
	defer func() {
		if err != nil && ctx.Err() != nil && callerCtx.Err() == nil {
			err = errPoolerFull
		}
	}()
	other, err := d.dial(ctx, nil)
	if err != nil {
		return 0, fmt.Errorf("the pool connects through a pooler, and the second connection that we need to find out its pool mode failed: %w", err)
	}
	defer other.hangUp(ctx)
	for range 2 {
		if err := exec(ctx, other.Conn, "BEGIN"); err != nil {
			return 0, err
		}
		its, err := backend(ctx, other.Conn)
		if err != nil {
			return 0, err
		}
		if its == before {
			return 0, errTransactionPooling
		}
		after, err := backend(ctx, c)
		if err != nil {
			return 0, err
		}
		if after != before {
			return 0, errTransactionPooling
		}
		if err := exec(ctx, other.Conn, "COMMIT"); err != nil {
			return 0, err
		}
	}
	return before, nil
}

var errPoolerFull = errors.New("the pool connects through a pooler that has no free connection to the server; raise its default_pool_size")

// retryIfPoolerIsFull calls connect until it returns something other than errPoolerFull, but at most three times. If several
// processes open a session at the same time, each of them may have one connection to the server and wait for a second one. So
// connect gives up its connection after a second, and the pauses have random lengths.
func retryIfPoolerIsFull(ctx context.Context, connect func() (*conn, error)) (*conn, error) {
	pauses := backoff.Backoff{Min: time.Second, Max: time.Second, Jitter: backoff.Full}
	for left := 2; ; left-- {
		c, err := connect()
		if !errors.Is(err, errPoolerFull) {
			return c, err
		}
		if left == 0 {
			return nil, fmt.Errorf("%w: %w", session.ErrBusy, err)
		}
		if pauses.Sleep(ctx) != nil {
			return nil, fmt.Errorf("%w: %w", err, ctx.Err())
		}
	}
}

// backend returns the number of the server's process that runs this statement.
func backend(ctx context.Context, c *pgx.Conn) (pid int64, err error) {
	err = c.QueryRow(ctx, "SELECT pg_backend_pid()::bigint", pgx.QueryExecModeExec).Scan(&pid)
	return pid, err
}
