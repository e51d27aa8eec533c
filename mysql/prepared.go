package mysql

import (
	"context"
	"database/sql"
	"errors"
	"sync"

	"github.com/fencelock/fencelock/internal/sqlkit"
)

// stmts keeps prepared statements. database/sql prepares each of them on a connection when it first runs there. This is worth
// the effort, because the server needs longer to parse our statements than to run them.
type stmts struct {
	mu    sync.Mutex
	users int                  // how many calls of run have not returned
	open  map[string]*sql.Stmt // by text; nil while a goroutine prepares the statement
}

// run runs a prepared statement, or its text if it is not prepared. It returns the same as runner.exec.
func (d *leases) run(ctx context.Context, statement string, v values) (result uint64, err error) {
	text, args := d.prepared(statement, v)
	stmt := d.stmts.take(ctx, d.db, text)
	defer d.stmts.give()
	if stmt != nil {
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

// take returns a statement that stays open until give. It returns nil if the statement cannot be prepared, or if another
// goroutine is preparing it. The caller must call give even then.
//
// If two goroutines prepared the same text, one would have to close its copy. We avoid that, because Stmt.Close waits for
// the goroutine that uses the connection by then, and no context ends that wait.
func (s *stmts) take(ctx context.Context, db *sql.DB, text string) *sql.Stmt {
	s.mu.Lock()
	s.users++
	if stmt, known := s.open[text]; known {
		s.mu.Unlock()
		return stmt
	}
	if s.open == nil {
		s.open = make(map[string]*sql.Stmt)
	}
	s.open[text] = nil
	s.mu.Unlock()

	stmt, err := db.PrepareContext(ctx, text)
	s.mu.Lock()
	defer s.mu.Unlock()
	if err != nil {
		delete(s.open, text) // the next call tries again
		return nil
	}
	s.open[text] = stmt
	return stmt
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
