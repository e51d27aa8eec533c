package lease

import (
	"context"
	"time"

	"github.com/fencelock/fencelock/internal/backoff"
)

// pooled is a Batcher behind a pool of four connections, with the costs that PostgreSQL has.
type pooled struct {
	batching
	conns     chan struct{}
	roundTrip time.Duration
	perName   time.Duration

	// remote puts the queue into a pooler, where the driver cannot see it.
	remote bool
}

func newPooled(roundTrip time.Duration) *pooled {
	return &pooled{
		batching: batching{newServer()}, conns: make(chan struct{}, 4),
		roundTrip: roundTrip, perName: 100 * time.Microsecond,
	}
}

// statement takes the time of a statement for so many names, and returns when that was sent.
func (p *pooled) statement(ctx context.Context, names int) (sent time.Time, err error) {
	sent = time.Now()
	select {
	case p.conns <- struct{}{}:
	case <-ctx.Done():
		return sent, Unsent(ctx.Err())
	}
	if !p.remote {
		sent = time.Now()
	}
	_ = p.begin(ctx, "statement", Request{})
	if err = backoff.Sleep(ctx, p.roundTrip+time.Duration(names)*p.perName); err != nil {
		time.AfterFunc(3*p.roundTrip, func() { <-p.conns }) // the pool replaces the connection
		return sent, err
	}
	<-p.conns
	return sent, nil
}

func (p *pooled) Try(ctx context.Context, r Request) (Grant, error) {
	sent, err := p.statement(ctx, 1)
	if err != nil {
		return Grant{}, err
	}
	g, err := p.batching.Try(ctx, r)
	g.Since = sent
	return g, err
}

func (p *pooled) Renew(ctx context.Context, rs []Request, gs []Grant, errs []error) {
	if _, err := p.statement(ctx, len(rs)); err != nil {
		for i := range errs {
			errs[i] = err
		}
		return
	}
	p.batching.Renew(ctx, rs, gs, errs)
}

func (p *pooled) Release(ctx context.Context, r Request, g Grant) error {
	if _, err := p.statement(ctx, 1); err != nil {
		return err
	}
	return p.batching.Release(ctx, r, g)
}

func (p *pooled) Undo(ctx context.Context, r Request) error {
	if _, err := p.statement(ctx, 1); err != nil {
		return err
	}
	return p.batching.Undo(ctx, r)
}

func (p *pooled) TryPrefix(ctx context.Context, rs []Request) ([]Grant, error) {
	if _, err := p.statement(ctx, len(rs)); err != nil {
		return nil, err
	}
	return p.batching.TryPrefix(ctx, rs)
}

func (p *pooled) UndoPrefix(ctx context.Context, rs []Request) error {
	for range 4 {
		if _, err := p.statement(ctx, len(rs)); err != nil {
			return err
		}
	}
	return p.batching.UndoPrefix(ctx, rs)
}

func (p *pooled) ReleaseAll(ctx context.Context, rs []Request, gs []Grant, result func(int, error)) {
	if _, err := p.statement(ctx, len(rs)); err != nil {
		for i := range rs {
			result(i, err)
		}
		return
	}
	p.batching.ReleaseAll(ctx, rs, gs, result)
}
