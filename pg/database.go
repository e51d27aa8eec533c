package pg

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/puddle/v2"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/option"
	"github.com/fencelock/fencelock/internal/sqlkit"
)

// database sends statements through the caller's pool.
type database struct {
	pool *pgxpool.Pool
	t    *tables
	path atomic.Int32 // whether there is a pooler between us and the server: unseen, direct or pooler
}

const (
	unseen = iota
	direct
	pooler
)

func openDatabase(pool *pgxpool.Pool, set option.Set) (*database, error) {
	if pool == nil {
		return nil, errors.New("the pool is nil; create one with pgxpool.New")
	}
	t, err := tablesOf(set)
	if err != nil {
		return nil, err
	}
	return &database{pool: pool, t: t}, nil
}

// open is for functions that return no Locker. Of the common options, they accept only fields.
func open(what string, pool *pgxpool.Pool, opts []fencelock.Option, fields option.Field) (*database, option.Set, error) {
	set, err := sqlkit.Only("pg", what, opts, fields, ownKeys...)
	if err != nil {
		return nil, set, err
	}
	db, err := openDatabase(pool, set)
	if err != nil {
		return nil, set, fmt.Errorf("fencelock: pg.%s: %w", what, err)
	}
	return db, set, nil
}

// with runs f on a connection of the pool, and again if the server asks for that or the connection breaks. f may run several
// times. Each of its statements must do no harm if it is repeated.
//
// A role may have a short lock_timeout or statement_timeout. These are not our limits, so we try again until ctx ends.
func (d *database) with(ctx context.Context, f func(c *pgx.Conn, mode []any) error) error {
	sent, broken := false, false // whether a statement was sent at all, and whether the last connection has broken
	once := func() error {
		c, err := d.pool.Acquire(ctx)
		if err != nil {
			broken = false
			err = fmt.Errorf("cannot get a connection from the pool: %w", err)
			if !sent {
				err = lease.Definite(err)
			}
			return err
		}
		defer c.Release()
		mode, err := d.mode(ctx, c.Conn())
		if err == nil {
			sent = true
			err = f(c.Conn(), mode)
		} else if !sent {
			err = lease.Definite(err)
		}
		broken = c.Conn().IsClosed()
		return err
	}
	again := func(err error) bool { return broken || isRetryable(err) || d.poolerAppeared(err) }
	for {
		err := sqlkit.Retry(ctx, again, once)
		if c := code(err); c != lockNotAvailable && c != queryCanceled || ctx.Err() != nil {
			return explain(err)
		}
	}
}

// row runs a statement that returns one row, and says when it was sent.
func (d *database) row(ctx context.Context, sql string, args []any, dest ...any) (sent time.Time, err error) {
	err = d.with(ctx, func(c *pgx.Conn, mode []any) error {
		sent = time.Now()
		return c.QueryRow(ctx, sql, slices.Concat(mode, args)...).Scan(dest...)
	})
	return sent, err
}

// mode returns the first argument of a statement. Behind a pooler we do not prepare statements, because the next statement may
// run in another session of the server, which does not know them.
func (d *database) mode(ctx context.Context, c *pgx.Conn) ([]any, error) {
	if d.path.Load() == unseen {
		if _, err := d.detectPooler(ctx, c); err != nil {
			return nil, err
		}
	}
	if d.path.Load() == pooler {
		return []any{pgx.QueryExecModeExec}, nil
	}
	return nil, nil
}

// detectPooler finds out and remembers whether there is a pooler between c and the server.
func (d *database) detectPooler(ctx context.Context, c *pgx.Conn) (bool, error) {
	between, err := pooled(ctx, c)
	switch {
	case err != nil:
		return false, err
	case between:
		d.path.Store(pooler)
	default:
		d.path.CompareAndSwap(unseen, direct)
	}
	return between, nil
}

// poolerAppeared reports whether a statement failed because there is now a pooler between us and the server. The prepared
// statements of a connection are then on other sessions of the server. From now on, none are used.
func (d *database) poolerAppeared(err error) bool {
	if c := code(err); c != noSuchStatement && c != duplicateStatement {
		return false
	}
	d.path.Store(pooler)
	return true
}

// pooled reports whether there is a pooler between c and the server. Then the process whose number c got when it connected is
// not the one that answers.
func pooled(ctx context.Context, c *pgx.Conn) (bool, error) {
	var pid uint32
	err := c.QueryRow(ctx, "SELECT pg_backend_pid()::bigint", pgx.QueryExecModeExec).Scan(&pid)
	return pid != c.PgConn().PID(), err
}

// dial opens a connection as the pool would do it. The pool does not know about it. adjust may change the settings.
func (d *database) dial(ctx context.Context, adjust func(*pgx.ConnConfig)) (*pgx.Conn, error) {
	config := d.pool.Config()
	cc := config.ConnConfig
	if config.BeforeConnect != nil {
		if err := config.BeforeConnect(ctx, cc); err != nil {
			return nil, err
		}
	}
	if cc.RuntimeParams["application_name"] == "" {
		cc.RuntimeParams["application_name"] = "fencelock"
	}
	if adjust != nil {
		adjust(cc)
	}
	var connected atomic.Bool
	connect := cc.DialFunc
	cc.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
		if connected.Load() {
			// pgx wants to ask the server to cancel a statement. If the network is down, that would keep a goroutine for a
			// long time, and old versions of PgBouncer may crash. hangUp ends the statement in another way.
			return nil, errClosed
		}
		return connect(ctx, network, addr)
	}
	c, err := pgx.ConnectConfig(ctx, cc)
	if err == nil && config.AfterConnect != nil {
		if err = config.AfterConnect(ctx, c); err != nil {
			hangUp(ctx, c)
		}
	}
	if err != nil {
		return nil, err
	}
	connected.Store(true)
	return c, nil
}

// The codes of the server's errors that we handle.
const (
	serializationFailure = "40001"
	deadlock             = "40P01"
	noSuchStatement      = "26000"
	duplicateStatement   = "42P05"
	undefinedTable       = "42P01"
	undefinedColumn      = "42703"
	invalidSchema        = "3F000"
	readOnly             = "25006"
	outOfRange           = "22003"
)

func code(err error) string {
	var e *pgconn.PgError
	if errors.As(err, &e) {
		return e.Code
	}
	return ""
}

// isRetryable reports whether the server has undone a statement because of a conflict with another one, so that it may succeed
// now. Under REPEATABLE READ, this happens whenever two statements change the same row.
func isRetryable(err error) bool {
	c := code(err)
	return c == serializationFailure || c == deadlock
}

// refused reports whether err proves that the statement has changed nothing: the server has refused it, or it was not sent.
func refused(err error) bool {
	var e *pgconn.PgError
	return errors.As(err, &e) && e.SeverityUnlocalized == "ERROR" || pgconn.SafeToRetry(err)
}

// poolClosed reports whether a statement was not sent because the user has closed the pool.
func poolClosed(err error) bool { return errors.Is(err, puddle.ErrClosedPool) }

// definite marks the error of a statement that is its own transaction.
func definite(err error) error {
	if err != nil && refused(err) {
		return lease.Definite(err)
	}
	return err
}

// readOnlyAdvice is for everything that needs the primary.
const readOnlyAdvice = "this server or session is read-only; connect to the primary, for example with target_session_attrs=read-write"

// explain adds to an error what the user can do about it.
func explain(err error) error {
	advice := ""
	switch code(err) {
	case undefinedTable, undefinedColumn, invalidSchema:
		advice = "the tables of fencelock are missing in this database or schema; call pg.Migrate, or run pg/schema.sql (for other table names, the output of pg.DDL)"
	case readOnly:
		advice = readOnlyAdvice
	default:
		return err
	}
	return fmt.Errorf("%s: %w", advice, err)
}
