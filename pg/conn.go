package pg

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgconn/ctxwatch"

	"github.com/fencelock/fencelock/internal/lease"
)

// watchAfter is how long a connection must be idle before we watch it. If one statement follows the other closely, a
// broken connection shows by them.
const watchAfter = 2 * time.Millisecond

// conn is a database connection of our own. It is never lent to anybody else.
//
// While no statement runs, we watch the connection: a goroutine reads from it, so that we notice at once when the
// server ends the session. A new use interrupts whatever is running, even a statement. So callers must never run two
// statements at the same time.
//
//	           2 ms have passed             a statement begins
//	watching ◄───────────────── unused ─────────────────────────► inUse
//	    └─────────────────────►  │  ▲ ◄─────────────────────────────┘
//	         interrupted         │             it has ended
//	                             │ Close
//	                             ▼
//	                          closing ◄─────────► closed
//	                                Close may be repeated
type conn struct {
	db   *database
	c    *pgx.Conn
	pid  int64
	name string // the application_name, which no other connection ever has

	mayHoldLock bool // the server may have a lock of this session; belongs to the goroutine that uses the connection

	life    context.Context // ends when we notice that the connection has ended
	endLife context.CancelFunc
	timer   *time.Timer // starts watch

	mu        sync.Mutex
	state     connState
	interrupt context.CancelFunc // ends the present use
	done      chan struct{}      // closed when the present use has ended
}

type connState int

const (
	unused   connState = iota // nobody uses the connection
	watching                  // a goroutine waits for the server to end the session
	inUse                     // a statement runs
	closing                   // Close runs
	closed                    // Close has run, but the server may still have the session
)

var errClosed = errors.New("the database session of the lock has been closed")

// connect opens a connection for a lock. The method of locking becomes a part of its name. If the connection is silent
// for the TTL, the server ends it.
func (d *database) connect(ctx context.Context, method string, ttl time.Duration) (*conn, error) {
	c := &conn{db: d, name: "fencelock " + method + " " + rand.Text()}
	c.life, c.endLife = context.WithCancel(context.Background())
	pc, err := d.dial(ctx, func(cc *pgx.ConnConfig) {
		cc.RuntimeParams["application_name"] = c.name
		// With the other handlers, a statement may outlive its ctx.
		cc.BuildContextWatcherHandler = func(c *pgconn.PgConn) ctxwatch.Handler {
			return &pgconn.DeadlineContextWatcherHandler{Conn: c.Conn()}
		}
	})
	if err != nil {
		if end, bound := ctx.Deadline(); bound && time.Now().After(end) {
			<-ctx.Done() // the dialer has noticed it first
		}
		return nil, fmt.Errorf("cannot open a separate connection for the lock: %w", err)
	}
	c.c = pc
	if c.pid, err = d.configureSession(ctx, pc, c.name, ttl); err != nil {
		hangUp(ctx, pc)
		<-pc.PgConn().CleanupDone()
		return nil, err
	}
	c.mu.Lock()
	c.timer = time.AfterFunc(watchAfter, c.watch)
	c.mu.Unlock()
	return c, nil
}

// configureSession changes the settings of a session and returns the server process that serves it. It changes nothing before it
// is certain that no other client uses this process.
func (d *database) configureSession(ctx context.Context, pc *pgx.Conn, name string, ttl time.Duration) (int64, error) {
	ms := func(d time.Duration) string { return strconv.FormatInt(max(1, d.Milliseconds()), 10) }
	s := func(d time.Duration) string { return strconv.FormatInt(max(1, int64(d/time.Second)), 10) }
	settings := [][2]string{
		{"application_name", name},
		// A client that has fallen silent must not keep its lock.
		{"idle_session_timeout", ms(ttl)},
		{"idle_in_transaction_session_timeout", ms(ttl)},
		{"tcp_user_timeout", ms(ttl)},
		{"tcp_keepalives_idle", s(ttl / 3)},
		{"tcp_keepalives_interval", s(ttl / 6)},
		{"tcp_keepalives_count", "3"},
		// A client that has gone must not stay in a queue.
		{"client_connection_check_interval", ms(min(ttl/3, time.Second))},
		// Those of the role may be too short to wait for a lock. Our longest statement takes 2*slice.
		{"lock_timeout", "30s"},
		{"statement_timeout", "60s"},
		{"transaction_timeout", "0"}, // a row lock may be held for longer
		{"default_transaction_isolation", "read committed"},
	}
	var names, values []string
	for _, kv := range settings {
		names, values = append(names, kv[0]), append(values, kv[1])
	}
	pid := int64(pc.PgConn().PID())
	for {
		var serving int64
		err := pc.QueryRow(ctx, d.t.sql("settings.sql"), pgx.QueryExecModeExec, pid, names, values).Scan(&serving, nil)
		if err != nil || serving == pid {
			return pid, err
		}
		d.path.Store(pooler) // perhaps it was added after the Locker had been created
		if pid, err = d.pooledBySession(ctx, pc); err != nil {
			return 0, err
		}
	}
}

// do runs f, which uses the connection and returns soon after its ctx has ended.
func (c *conn) do(ctx context.Context, f func(ctx context.Context) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if err := c.begin(ctx, inUse, cancel); err != nil {
		return err
	}
	defer c.finish()
	return f(ctx)
}

// watch reads what the server sends without being asked, until somebody interrupts it or the connection ends.
func (c *conn) watch() {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	c.mu.Lock()
	if c.state != unused {
		c.mu.Unlock()
		return
	}
	c.useLocked(watching, cancel)
	c.mu.Unlock()
	defer c.finish()
	for ctx.Err() == nil && !c.c.IsClosed() {
		_ = c.c.PgConn().WaitForNotification(ctx)
	}
}

// begin interrupts whatever uses the connection, and changes the state to next as soon as that has ended. interrupt is
// how the new use can be ended.
func (c *conn) begin(ctx context.Context, next connState, interrupt context.CancelFunc) error {
	for {
		c.mu.Lock()
		switch {
		case c.state == unused, c.state == closed && next == closing:
			c.useLocked(next, interrupt)
			c.mu.Unlock()
			return nil
		case c.state == closed, c.state == closing && next != closing:
			c.mu.Unlock()
			return errClosed
		}
		c.interrupt()
		done := c.done
		c.mu.Unlock()
		select {
		case <-done:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (c *conn) useLocked(next connState, interrupt context.CancelFunc) {
	c.state, c.interrupt, c.done = next, interrupt, make(chan struct{})
}

// finish ends what begin or watch has begun.
func (c *conn) finish() {
	ended := c.c.IsClosed()
	if ended {
		c.endLife()
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.state == closing {
		c.state = closed
	} else {
		c.state = unused
		if !ended {
			c.timer.Reset(watchAfter)
		}
	}
	close(c.done)
}

// Life implements session.Session.
func (c *conn) Life() context.Context { return c.life }

// Close implements session.Session.
func (c *conn) Close(ctx context.Context) error {
	// Another Close is not interrupted: it obeys its own ctx.
	if err := c.begin(ctx, closing, func() {}); err != nil {
		return err
	}
	defer c.finish()
	hangUp(ctx, c.c)
	select {
	case <-c.c.PgConn().CleanupDone():
	case <-ctx.Done():
		return ctx.Err()
	}
	if !c.mayHoldLock {
		return nil
	}
	err := c.terminate(ctx)
	c.mayHoldLock = err != nil
	if poolClosed(err) {
		return lease.Final(err) // we have closed our own connection, so the server ends the session soon
	}
	return err
}

// hangUp closes a connection at once, even after a statement was cancelled. pgx alone would then read until the server
// closes its side, for up to 15 seconds. A session that waits for a lock does not do that, so it would stay in the
// queue.
func hangUp(ctx context.Context, c *pgx.Conn) {
	_ = c.Close(ctx) // tells the server, unless a cancelled statement has already closed the connection
	_ = c.PgConn().Conn().Close()
}

// terminate ends the session on the server and waits until it has gone, because its locks go with it. The server may not
// have noticed that we have closed the connection.
func (c *conn) terminate(ctx context.Context) error {
	pause := time.NewTimer(0)
	defer pause.Stop()
	for d := time.Millisecond; ; d = min(2*d, 50*time.Millisecond) {
		select {
		case <-pause.C:
		case <-ctx.Done():
			return ctx.Err()
		}
		var left int
		// The number of the process alone is not enough: by now, another session may have it.
		_, err := c.db.row(ctx, c.db.t.sql("terminate.sql"), []any{c.pid, c.name}, &left)
		if err != nil || left == 0 {
			return err
		}
		pause.Reset(d)
	}
}
