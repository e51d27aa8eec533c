package mysql

import (
	"context"
	"sync/atomic"

	"github.com/fencelock/fencelock/internal/sqlkit"
)

// committingPool runs statements on the caller's pool and commits each of them. If the server or the DSN sets
// autocommit=0, a statement alone would not be committed, and a token that it created could be created again.
type committingPool struct {
	pool
	autocommit atomic.Int32 // an autocommitState
}

type autocommitState = int32

const (
	autocommitUnknown autocommitState = iota // nobody has asked the server yet
	autocommitOn
	autocommitOff // each statement needs a transaction, which takes two more round trips
)

func newCommittingPool(p pool) *committingPool { return &committingPool{pool: p} }

// exec implements runner.
func (p *committingPool) exec(ctx context.Context, text string) (result uint64, err error) {
	err = p.run(ctx, func(q querier) error {
		result, err = exec(ctx, q, text)
		return err
	})
	return result, err
}

// row implements runner.
func (p *committingPool) row(ctx context.Context, text string, dest ...any) error {
	return p.run(ctx, func(q querier) error { return row(ctx, q, text, dest...) })
}

// run calls f, which runs one statement on q, until it is committed or has failed for good.
func (p *committingPool) run(ctx context.Context, f func(q querier) error) error {
	if p.autocommit.Load() == autocommitUnknown {
		var on bool
		if err := p.pool.row(ctx, "SELECT @@autocommit", &on); err != nil {
			return err
		}
		if on {
			p.autocommit.Store(autocommitOn)
		} else {
			p.autocommit.Store(autocommitOff)
		}
	}
	return sqlkit.Retry(ctx, isRetryable, func() error {
		if p.autocommit.Load() == autocommitOn {
			return f(p.db)
		}
		tx, err := p.db.BeginTx(ctx, nil)
		if err != nil {
			return failure(ctx, err)
		}
		defer func() { _ = tx.Rollback() }() // does nothing after Commit
		if err := f(tx); err != nil {
			return err
		}
		return failure(ctx, tx.Commit())
	})
}
