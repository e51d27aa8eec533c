package zksession

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"time"
)

const (
	openPatience = 2 * time.Second // for one server to open a session, which a majority has to record
	openTimeout  = 5 * time.Second // for all servers; there may be an election
	minPatience  = 250 * time.Millisecond
	maxPause     = 100 * time.Millisecond
)

// dialer makes the connections of the client library. It ends the session if it has expired, and if no server opens or
// resumes it. Only one goroutine at a time, of the library, uses the fields.
type dialer struct {
	session *Session
	opened  chan struct{} // closed when a server has opened the session
	stopped chan struct{} // closed when the session has ended and there is no connection

	isOpen    bool
	isStopped bool
	connected bool      // the latest server has opened or resumed the session
	next      int       // index of the server to try
	since     time.Time // when the search for a server began
	tries     int       // since then
	reached   bool      // a server has accepted a connection since then
	err       error     // of the last try
}

func (d *dialer) Init([]string) error { return nil }
func (d *dialer) Len() int            { return len(d.session.config.Servers) }
func (d *dialer) Connected()          {}

// Next is called when the library has no connection. If the session has ended, it makes the library wait until it is
// closed. Otherwise the library calls dial.
func (d *dialer) Next() (server string, wait bool) {
	if d.session.Err() != nil {
		if !d.isStopped {
			d.isStopped = true
			close(d.stopped)
		}
		return "", true
	}
	if d.connected || d.tries == 0 {
		d.connected, d.since, d.tries, d.reached = false, time.Now(), 0, false
	}
	servers := d.session.config.Servers
	server = servers[d.next%len(servers)]
	d.next++
	return server, false
}

func (d *dialer) dial(network, addr string, _ time.Duration) (net.Conn, error) {
	s := d.session
	patience := openPatience
	rounds := d.tries / len(s.config.Servers)
	if d.isOpen { // there may be locks to save, so do not wait for long, at first
		patience = min(max(s.Timeout()/16, minPatience)<<min(rounds, 5), patience)
	}
	if rounds > 0 && d.tries%len(s.config.Servers) == 0 {
		if err := d.giveUp(); err != nil {
			s.end(err)
			return nil, err
		}
		select {
		case <-time.After(min(5*time.Millisecond<<min(rounds, 5), maxPause)):
		case <-s.life.Done():
		}
	}
	d.tries++
	if err := s.Err(); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(s.life, patience)
	defer cancel()
	c, err := s.config.Dial(ctx, network, addr)
	if err != nil {
		d.err = fmt.Errorf("%s: %w", addr, err)
		return nil, err
	}
	d.reached = true
	s.mu.Lock()
	s.conn = c
	s.mu.Unlock()
	return &conn{Conn: c, reader: bufio.NewReader(c), dialer: d, addr: addr, patience: patience}, nil
}

// giveUp returns an error if it is of no use to try all servers once more.
func (d *dialer) giveUp() error {
	waited := time.Since(d.since)
	switch timeout := d.session.Timeout(); {
	case !d.isOpen && (!d.reached || waited > openTimeout):
		return fmt.Errorf("zk: no server opened a session; the last error was: %w", d.err)
	case d.isOpen && waited > timeout:
		return fmt.Errorf("%w: no server answered within its timeout of %v; the last error was: %w", ErrEnded, timeout, d.err)
	}
	return nil
}

// conn is a connection as the library sees it. It looks into the server's first reply for what the library does not tell
// us: the timeout that the server has granted, and whether the session has expired.
type conn struct {
	net.Conn
	reader   *bufio.Reader
	dialer   *dialer
	addr     string
	patience time.Duration
	replied  bool
}

func (c *conn) Read(p []byte) (int, error) {
	if !c.replied {
		if err := c.readFirstReply(); err != nil {
			c.dialer.err = fmt.Errorf("%s: %w", c.addr, err)
			return 0, err
		}
		c.replied = true
	}
	return c.reader.Read(p)
}

// Write closes the connection if it fails, but does not return the error. The library then notices that it cannot read any
// more, and gives each request one error. If it got the error here, it would give some requests two, and wait forever for
// somebody to receive the second one.
func (c *conn) Write(p []byte) (int, error) {
	if c.replied { // the request for the session has another format
		c.dialer.session.addWatchFlag(p) // the library writes each request in one piece
	}
	if _, err := c.Conn.Write(p); err != nil {
		_ = c.Close()
	}
	return len(p), nil
}

func (c *conn) readFirstReply() error {
	if err := c.SetReadDeadline(time.Now().Add(c.patience)); err != nil { // the library removes it afterwards
		return err
	}
	// The reply begins with its length, the version of the protocol, the timeout and the id of the session.
	reply, err := c.reader.Peek(4 + 4 + 4 + 8)
	if err != nil {
		return fmt.Errorf("the server did not answer the request for a session: %w", err)
	}
	if length := binary.BigEndian.Uint32(reply); length > 1<<10 { // the library would allocate that much
		return errors.New("the server does not speak the protocol of ZooKeeper; check the address and the port")
	}
	timeout, id := binary.BigEndian.Uint32(reply[8:]), binary.BigEndian.Uint64(reply[12:])
	d, s := c.dialer, c.dialer.session
	if id == 0 {
		s.end(fmt.Errorf("%w: it has expired", ErrEnded))
		return s.Err()
	}
	s.mu.Lock()
	s.timeout = time.Duration(timeout) * time.Millisecond
	s.mu.Unlock()
	d.connected = true
	if !d.isOpen {
		d.isOpen = true
		close(d.opened)
	}
	return nil
}
