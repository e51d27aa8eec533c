package mysql

import (
	"context"
	"database/sql"
	"fmt"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/option"
	"github.com/fencelock/fencelock/internal/sqlkit"
)

// Tokens is a fencelock.TokenSource that keeps a counter for each name in a row. The counter is never lower than the
// server's clock in microseconds, so tokens keep rising even if the row is lost. The Lockers of this package use the same
// counters. Tokens is safe for concurrent use.
type Tokens struct {
	tables tables
	pool   *pool
	prefix string
	next   func(*Tokens, context.Context, values) (fencelock.Token, error)
}

// NewTokens returns a source whose Next is one statement. Concurrent calls for the same name wait for each other at the row.
// Only the options fencelock.Prefix and TablePrefix are allowed.
func NewTokens(db *sql.DB, opts ...fencelock.Option) (*Tokens, error) {
	return newTokens("NewTokens", db, opts, (*Tokens).nextByUpdate)
}

// NewOptimisticTokens returns a source that locks no row between two statements. Next reads the counter, and changes it if
// nobody else has changed it in the meantime. Otherwise it tries again until ctx ends. It is meant for servers that soon end
// statements that wait for a row lock. It uses the same counters as NewTokens.
func NewOptimisticTokens(db *sql.DB, opts ...fencelock.Option) (*Tokens, error) {
	return newTokens("NewOptimisticTokens", db, opts, (*Tokens).nextOptimistic)
}

func newTokens(
	what string, db *sql.DB, opts []fencelock.Option, next func(*Tokens, context.Context, values) (fencelock.Token, error),
) (*Tokens, error) {
	t, set, err := only(what, opts, option.ForNames)
	if err != nil {
		return nil, err
	}
	if err := checkPool(db); err != nil {
		return nil, fmt.Errorf("fencelock: mysql.%s: %w", what, err)
	}
	return &Tokens{t, newPool(db), set.Prefix, next}, nil
}

// Next returns a token that is greater than every token that a source or a Locker with the same prefixes has returned for
// name on this database.
func (s *Tokens) Next(ctx context.Context, name string) (fencelock.Token, error) {
	if err := lease.CheckName(name); err != nil {
		return 0, err
	}
	key := s.prefix + name
	t, err := s.next(s, ctx, values{key: sqlkit.KeyOf(key), name: key, n: 1})
	if err != nil {
		return 0, fmt.Errorf("fencelock: next token of %q: %w", name, explainWait(err))
	}
	return t, nil
}

func (s *Tokens) nextByUpdate(ctx context.Context, v values) (fencelock.Token, error) {
	g, err := s.tables.issueTokens(ctx, s.pool, v)
	return g.Last, err
}

func (s *Tokens) nextOptimistic(ctx context.Context, v values) (fencelock.Token, error) {
	return sqlkit.Optimistic(ctx, counter{s, v})
}

// counter is the counter of one name.
type counter struct {
	*Tokens
	v values
}

// Read implements sqlkit.Counter.
func (c counter) Read(ctx context.Context) (counter, now int64, err error) {
	s, err := c.tables.readCounter(ctx, c.pool, c.v)
	return s.token, s.now, err
}

// Set implements sqlkit.Counter.
func (c counter) Set(ctx context.Context, old, new int64) (bool, error) {
	c.v.min, c.v.token = fencelock.Token(old), fencelock.Token(new)
	if old == 0 {
		res, err := c.pool.exec(ctx, c.tables.text(swapZeroSQL, c.v))
		return res.value != 0, err
	}
	res, err := c.pool.exec(ctx, c.tables.text(swapSQL, c.v))
	return res.matched(), err
}
