package pg

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/option"
	"github.com/fencelock/fencelock/internal/sqlkit"
)

// Tokens is a fencelock.TokenSource, for example for redlock.Tokens. It uses the same counters as the locks of this
// package. It is safe for concurrent use.
type Tokens struct {
	db     *database
	prefix string
	next   func(ctx context.Context, d *database, key string) (fencelock.Token, error)
}

// NewTokens returns a source that issues each token with one UPDATE. Callers queue for the row of the name. The options
// fencelock.Prefix, Schema and TablePrefix are allowed here.
func NewTokens(pool *pgxpool.Pool, opts ...fencelock.Option) (*Tokens, error) {
	return newTokens("NewTokens", pool, opts, nextOfRow)
}

// NewOptimisticTokens returns a source that reads the counter and raises it if nobody else has done so in the meantime.
// It repeats this until it succeeds or ctx ends. It locks no row between the read and the write. If many processes
// need tokens for the same name, NewTokens is faster. You can use both together.
func NewOptimisticTokens(pool *pgxpool.Pool, opts ...fencelock.Option) (*Tokens, error) {
	return newTokens("NewOptimisticTokens", pool, opts, nextOptimistic)
}

func newTokens(
	what string, pool *pgxpool.Pool, opts []fencelock.Option,
	next func(context.Context, *database, string) (fencelock.Token, error),
) (*Tokens, error) {
	db, set, err := open(what, pool, opts, option.Prefix)
	if err != nil {
		return nil, err
	}
	return &Tokens{db, set.Prefix, next}, nil
}

// Next returns a token that is greater than all that any source or Locker on this database, with these tables and this
// prefix, has returned for name. That is still true after the server has crashed.
func (t *Tokens) Next(ctx context.Context, name string) (fencelock.Token, error) {
	if err := lease.CheckName(name); err != nil {
		return 0, err
	}
	token, err := t.next(ctx, t.db, t.prefix+name)
	if err != nil {
		return 0, fmt.Errorf("fencelock: next token of %q: %w", name, err)
	}
	return token, nil
}

func nextOfRow(ctx context.Context, d *database, key string) (token fencelock.Token, err error) {
	err = d.with(ctx, func(c *pgx.Conn, mode []any) error {
		block, err := issueTokens(ctx, c, d.t, key, "", 0, 1, mode...)
		if err == nil {
			block.raiseBound(ctx, c, d.t, mode...)
		}
		token = block.last
		return err
	})
	return token, err
}

func nextOptimistic(ctx context.Context, d *database, key string) (fencelock.Token, error) {
	return sqlkit.Optimistic(ctx, counter{d, key})
}

// counter implements sqlkit.Counter.
type counter struct {
	db  *database
	key string
}

// Read implements sqlkit.Counter. Its clock is never behind the start of the epoch: see token.go.
func (c counter) Read(ctx context.Context) (counter, now int64, err error) {
	_, err = c.db.row(ctx, c.db.t.sql("counter.sql"), []any{keyArg(c.key)}, &counter, &now)
	return counter, now, err
}

// Set implements sqlkit.Counter.
func (c counter) Set(ctx context.Context, old, new int64) (bool, error) {
	done := false
	_, err := c.db.row(ctx, c.db.t.sql("swap.sql"), []any{keyArg(c.key), sqlkit.Label(c.key), old, new}, &done)
	if errors.Is(err, pgx.ErrNoRows) {
		return false, nil
	}
	return done, err
}
