package pgstore

import (
	"cmp"
	"context"
	"math"
	"time"

	"github.com/fencelock/fencelock/internal/backoff"
	"github.com/fencelock/fencelock/internal/sqlkit"
)

// ForCheck returns a DB on the same pool and tables that takes at most half of the pool's connections,
// together with all other results of this method. So Check leaves room for renewals and for the work
// of the application. If the server is full, the DB waits for a connection.
func (d *DB) ForCheck() *DB {
	d.shareOnce.Do(func() { d.share = make(chan struct{}, max(1, cmp.Or(d.pool.MaxSize(), math.MaxInt32)/2)) })
	return NewDB(sharedPool{d.pool, d.share}, d.tables)
}

// IsFull reports whether the server, the database or the role has no connection left.
func IsFull(err error) bool { return Code(err) == "53300" }

// guard holds the slot of a trial. It is a lease that polls, so it waits without a connection of its own.
type guard struct {
	*Leases
	pool Pool
	size int // of the pool before the check
}

// Idle closes the connections that the racers have added to the pool. Otherwise 50 processes would
// keep all connections of a default server.
func (g guard) Idle(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	for range min(g.pool.Size()-g.size, sqlkit.CheckRacers) {
		if c, err := g.pool.Conn(ctx); err == nil {
			c.Discard()
		}
	}
	return nil
}

// sharedPool lends no more connections at a time than lent has room for.
type sharedPool struct {
	Pool
	lent chan struct{}
}

func (p sharedPool) Conn(ctx context.Context) (Conn, error) {
	select {
	case p.lent <- struct{}{}:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	c, err := backoff.AwaitConnection(ctx, IsFull, func() (Conn, error) { return p.Pool.Conn(ctx) })
	if err != nil {
		<-p.lent
		return nil, err
	}
	return sharedConn{c, p.lent}, nil
}

type sharedConn struct {
	Conn
	lent chan struct{}
}

func (c sharedConn) Release() {
	c.Conn.Release()
	<-c.lent
}

func (c sharedConn) Discard() {
	c.Conn.Discard()
	<-c.lent
}
