package mysql

import (
	"context"
	"database/sql"
	"errors"
	"sync"

	"github.com/fencelock/fencelock/internal/sqlkit"
)

// stmts keeps prepared statements. database/sql prepares each of them on a connection when it first runs there. That saves
// the server more time than it needs to run them, because it does not have to parse their text again.
type stmts struct {
	mu    sync.Mutex
	users int // how many calls of run have not returned
	open  map[string]*sql.Stmt
}

// run runs a prepared statement, or its text if the server does not prepare it. It returns the same as runner.exec.
func (d *leases) run(ctx context.Context, statement string, v values) (result uint64, err error) {
	text, args := d.prepared(statement, v)
	stmt, err := d.stmts.take(ctx, d.db, text)
	defer d.stmts.give()
	if err == nil {
		err = sqlkit.Retry(ctx, isRetryable, func() error {
			res, err := stmt.ExecContext(ctx, args...)
			result, err = resultOf(ctx, res, err)
			return err
		})
	}
	if stmt == nil || unprepared(err) {
		return d.exec(ctx, d.text(statement, v))
	}
	return result, err
}

// take returns a statement that stays open until give.
func (s *stmts) take(ctx context.Context, db *sql.DB, text string) (*sql.Stmt, error) {
	s.mu.Lock()
	s.users++
	stmt := s.open[text]
	s.mu.Unlock()
	if stmt != nil {
		return stmt, nil
	}
	stmt, err := db.PrepareContext(ctx, text)
	if err != nil {
		return nil, err
	}
	s.mu.Lock()
	first := s.open[text]
	if first == nil {
		if s.open == nil {
			s.open = make(map[string]*sql.Stmt)
		}
		s.open[text] = stmt
	}
	s.mu.Unlock()
	if first == nil {
		return stmt, nil
	}
	_ = stmt.Close() // another goroutine was faster
	return first, nil
}

func (s *stmts) give() {
	s.mu.Lock()
	s.users--
	s.mu.Unlock()
}

// close makes the server forget the statements. They can be prepared again.
func (s *stmts) close() error {
	s.mu.Lock()
	if s.users > 0 {
		s.mu.Unlock()
		return errors.New("mysql: the prepared statements are still in use, because another call has started")
	}
	unused := s.open
	s.open = nil
	s.mu.Unlock()
	for _, stmt := range unused {
		_ = stmt.Close()
	}
	return nil
}
