package pg_test

import (
	"context"
	"encoding/binary"
	"io"
	"net"
	"sync"
	"sync/atomic"

	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/jackc/pgx/v5/pgxpool"
)

// wire watches the connections of a pool, and those that are opened like them, on the level of the
// protocol. It counts their statements and can make them fail.
type wire struct {
	mu         sync.Mutex
	statements int
	decide     func(n int, request []byte) fault // may be nil; n counts from 1
}

// fault is what happens to a statement: nothing, a lost reply, or an error with this SQLSTATE.
type fault string

const (
	noFault   fault = ""
	lostReply fault = "lost reply"
	diskFull  fault = "53100"
	deadlock  fault = "40P01"
	timeout   fault = "57014"
)

// reset begins to count again, and lets decide choose the faults.
func (w *wire) reset(decide func(n int, request []byte) fault) (statements int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	statements, w.statements, w.decide = w.statements, 0, decide
	return statements
}

func (w *wire) tap(c *pgxpool.Config) {
	c.ShouldPing = func(context.Context, pgxpool.ShouldPingParams) bool { return false }
	wrapConns(c, func(conn net.Conn) net.Conn { return &wireConn{Conn: conn, wire: w} })
}

func wrapConns(c *pgxpool.Config, wrap func(net.Conn) net.Conn) {
	dial := c.ConnConfig.DialFunc
	c.ConnConfig.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := dial(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		return wrap(conn), nil
	}
}

type wireConn struct {
	net.Conn
	wire      *wire
	loseReply atomic.Bool
}

// Write relies on pgx sending each request with one call.
func (c *wireConn) Write(b []byte) (int, error) {
	if !runsStatement(b) {
		return c.Conn.Write(b)
	}
	c.wire.mu.Lock()
	c.wire.statements++
	n, decide := c.wire.statements, c.wire.decide
	c.wire.mu.Unlock()
	f := noFault
	if decide != nil {
		f = decide(n, b)
	}
	if f == noFault || f == lostReply {
		c.loseReply.Store(f == lostReply)
		return c.Conn.Write(b)
	}
	// The server raises the error, so it also aborts the transaction.
	raise, err := (&pgproto3.Query{String: "DO $$ BEGIN RAISE SQLSTATE '" + string(f) + "'; END $$"}).Encode(nil)
	if err == nil {
		_, err = c.Conn.Write(raise)
	}
	return len(b), err
}

func (c *wireConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if c.loseReply.Load() {
		_ = c.Close()
		return 0, io.ErrUnexpectedEOF
	}
	return n, err
}

// runsStatement reports whether a request has a message Query or Execute.
func runsStatement(b []byte) bool {
	for len(b) >= 5 && b[0] != 0 { // the first messages of a connection have no type
		if b[0] == 'Q' || b[0] == 'E' {
			return true
		}
		b = b[min(len(b), 1+int(binary.BigEndian.Uint32(b[1:]))):]
	}
	return false
}
