package pg

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/option"
	"github.com/fencelock/fencelock/internal/pgstore"
	"github.com/fencelock/fencelock/internal/sqlkit"
)

// Tokens is a fencelock.TokenSource, for example for redlock.Tokens. It uses the same counters as
// the locks of this package. It is safe for concurrent use, and works behind a pooler.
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
	db, set, err := open(what, pool, option.ForNames, opts)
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
	err = d.Do(ctx, func(c pgstore.Conn) error {
		block, failure := issueTokens(ctx, c, d.t, lease.Request{Key: key}, nil)
		if failure == nil {
			block.raiseBound(ctx, c, d.t)
		}
		token = block.last
		return failure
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

// readCounter returns the counter of the key $1, and the least number that a new token may have.
const readCounter = `
SELECT coalesce((SELECT token FROM fencelock_locks WHERE key = $1::bytea), 0),
	greatest(` + pgstore.Clock + `, ` + pgstore.EpochStart + `)`

// swapCounter returns a row if nobody else has changed the counter. If the server has crashed since
// the counter was read, it may have forgotten tokens. They are below the start of the epoch.
//
// $1 key, $2 label, $3 the old counter, $4 the new one
const swapCounter = `
INSERT INTO fencelock_locks AS l (key, name, token)
SELECT $1::bytea, $2::text, $4::bigint
WHERE ` + pgstore.Durably + ` AND $4::bigint >= coalesce(` + pgstore.EpochStart + `, 0)
ON CONFLICT (key) DO UPDATE SET token = $4::bigint WHERE l.token = $3::bigint
RETURNING true`

// Read implements sqlkit.Counter. Its clock is never behind the start of the epoch: see token.go.
func (c counter) Read(ctx context.Context) (counter, now int64, err error) {
	err = c.db.row(ctx, readCounter, []any{pgstore.Key(c.key)}, &counter, &now)
	return counter, now, err
}

// Set implements sqlkit.Counter.
func (c counter) Set(ctx context.Context, old, new int64) (done bool, err error) {
	err = c.db.Do(ctx, func(conn pgstore.Conn) (err error) {
		done, err = pgstore.Run(ctx, conn, c.db.t.SQL(swapCounter), pgstore.Key(c.key), sqlkit.Label(c.key), old, new)
		return err
	})
	return done && err == nil, err
}
