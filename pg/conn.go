package pg

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgconn/ctxwatch"

	"github.com/fencelock/fencelock/internal/backoff"
	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/pgstore"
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
	db     *database
	c      *pgx.Conn
	dialed *dialed // closes c
	pid    int64
	ttl    time.Duration
	name   string // the application_name, which no other connection ever has
	pooled bool   // there is a pooler between us and the server
	moved  bool   // a statement has reached another server process; belongs to the goroutine that uses the connection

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
	c := &conn{db: d, ttl: ttl, name: "fencelock " + method + " " + rand.Text()}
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
	c.c, c.dialed = pc.Conn, pc
	if err = c.configure(ctx, ttl); err != nil {
		pc.hangUp(ctx)
		<-pc.PgConn().CleanupDone()
		return nil, err
	}
	c.mu.Lock()
	c.timer = time.AfterFunc(watchAfter, c.watch)
	c.mu.Unlock()
	return c, nil
}

// Query implements pgstore.Querier.
func (c *conn) Query(ctx context.Context, sql string, args []any, row func(pgstore.Scanner) error) error {
	return c.checkProcess(defaultMode{c.c}.Query(ctx, sql, args, row))
}

// checkProcess returns errTransactionPooling if err shows that a statement has reached another server
// process, and otherwise err.
func (c *conn) checkProcess(err error) error {
	if c.pooled && isForeignSession(err) {
		return errTransactionPooling
	}
	return err
}

// do runs f, which uses the connection and returns soon after its ctx has ended.
func (c *conn) do(ctx context.Context, f func(ctx context.Context) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if err := c.begin(ctx, inUse, cancel); err != nil {
		return err
	}
	defer c.finish()
	err := f(ctx)
	if errors.Is(err, errTransactionPooling) {
		c.moved = true
		c.db.transactionPooling.Store(true)
	}
	return err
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
	if c.pooled && !c.c.IsClosed() {
		c.retract(ctx)
	}
	c.dialed.disconnect(ctx)
	defer c.dialed.runBeforeClose() // last, so that a slow hook does not keep the lock taken
	select {
	case <-c.c.PgConn().CleanupDone():
	case <-ctx.Done():
		return ctx.Err()
	}
	if !c.mayHoldLock || c.moved { // a process that others use, too, must not be terminated
		return nil
	}
	err := c.terminate(ctx)
	c.mayHoldLock = err != nil
	if c.db.IsClosed(err) {
		return lease.Final(err) // we have closed our own connection, so the server ends the session soon
	}
	return err
}

// hangUp closes a connection, and runs the pool's hook.
func (c *dialed) hangUp(ctx context.Context) {
	c.disconnect(ctx)
	c.runBeforeClose()
}

// disconnect closes a connection at once, even after a statement was cancelled. pgx alone would then read until the server
// closes its side, for up to 15 seconds. A session that waits for a lock does not do that, so it would stay in the
// queue.
func (c *dialed) disconnect(ctx context.Context) {
	_ = c.Close(ctx) // tells the server, unless a cancelled statement has already closed the connection
	_ = c.PgConn().Conn().Close()
}

// hookPatience is how long we wait for the pool's BeforeClose, which has no ctx and may hang.
const hookPatience = 250 * time.Millisecond

// runBeforeClose runs the pool's hook once. Like the pool, we wait for it, because it may use
// something that ends soon after Close, such as the log of a test.
func (c *dialed) runBeforeClose() {
	hook := c.beforeClose
	if hook == nil {
		return
	}
	c.beforeClose = nil
	done := make(chan struct{})
	go func() { // ends with the hook
		defer close(done)
		hook(c.Conn)
	}()
	select {
	case <-done:
	case <-time.After(hookPatience):
	}
}

// terminateSession ends the process $1 if its application_name is $2, and returns whether it was still
// there. The number alone is not enough: by now, another session may have it.
const terminateSession pgstore.Statement = `
SELECT count(pg_terminate_backend(pid)) > 0 FROM pg_stat_activity WHERE pid = $1::bigint AND application_name = $2::text`

// terminate ends the session on the server and waits until it has gone, because its locks go with it. The server may not
// have noticed that we have closed the connection.
func (c *conn) terminate(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, lease.AnswerLimit(c.ttl)) // that of a waiter may have no deadline
	defer cancel()
	pauses := backoff.Backoff{Min: time.Millisecond, Max: 50 * time.Millisecond}
	for {
		var alive bool
		// One round trip: on a slow server, a call that needs more might never finish in time.
		err := c.db.Do(ctx, func(lent pgstore.Conn) error {
			return pgstore.QueryRow(ctx, lent.Unprepared(), string(terminateSession), []any{c.pid, c.name}, &alive)
		})
		if err != nil || !alive {
			return err
		}
		if err = pauses.Sleep(ctx); err != nil {
			return err
		}
	}
}
