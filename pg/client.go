package pg

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/fencelock/fencelock/internal/pgstore"
)

// This file adapts pgx to package pgstore.

// pgxQuerier is a connection or a transaction.
type pgxQuerier interface {
	Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error)
}

// defaultMode is a pgstore.Querier that uses the query mode of the pool's configuration.
type defaultMode struct{ q pgxQuerier }

func (m defaultMode) Query(ctx context.Context, sql string, args []any, row func(pgstore.Scanner) error) error {
	rows, err := m.q.Query(ctx, sql, args...)
	if err != nil {
		return err
	}
	return scanEach(rows, row)
}

func scanEach(rows pgx.Rows, row func(pgstore.Scanner) error) error {
	defer rows.Close()
	for rows.Next() {
		if err := row(rows); err != nil {
			return err
		}
	}
	return rows.Err()
}

// unprepared is a pgstore.Querier that needs one round trip and leaves nothing in the session.
type unprepared struct{ q pgxQuerier }

func (u unprepared) Query(ctx context.Context, sql string, args []any, row func(pgstore.Scanner) error) error {
	return defaultMode(u).Query(ctx, sql, append([]any{pgx.QueryExecModeExec}, args...), row)
}

// exec runs statements without parameters. Conn.Exec would refuse to do so if
// standard_conforming_strings is off or the client_encoding is not UTF8.
func exec(ctx context.Context, c *pgx.Conn, script string) error {
	return c.PgConn().Exec(ctx, script).Close()
}

// isForeignSession reports whether a statement failed because the prepared statements of its
// connection are in another session of the server. It was not carried out then.
func isForeignSession(err error) bool {
	c := pgstore.Code(err)
	return c == pgstore.NoSuchStatement || c == pgstore.DuplicateStatement
}

// lentConn is a connection of the pool. It implements pgstore.Conn.
type lentConn struct {
	c  *pgxpool.Conn
	db *database
}

// Query prepares no statements behind a pooler, because the next statement may run in another session
// of the server. A pooler may also be added while we run.
func (l lentConn) Query(ctx context.Context, sql string, args []any, row func(pgstore.Scanner) error) error {
	if l.db.path.Load() == unseen {
		if _, err := l.db.detectPooler(ctx, l.c.Conn()); err != nil {
			return err
		}
	}
	if l.db.path.Load() == direct {
		if err := (defaultMode{l.c}).Query(ctx, sql, args, row); !isForeignSession(err) {
			return err
		}
		l.db.path.Store(pooler)
	}
	return l.Unprepared().Query(ctx, sql, args, row)
}

func (l lentConn) Unprepared() pgstore.Querier { return unprepared{l.c} }

func (l lentConn) Exec(ctx context.Context, script string) error {
	return exec(ctx, l.c.Conn(), script)
}

func (l lentConn) Broken() bool { return l.c.Conn().IsClosed() }

func (l lentConn) Release() { l.c.Release() }

func (l lentConn) Discard() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second) // Close waits for no reply
	defer cancel()
	_ = l.c.Conn().Close(ctx)
	l.c.Release()
}
