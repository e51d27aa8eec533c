package zksession

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/maphash"
	"net"
	"os"
	"time"

	gozk "github.com/go-zookeeper/zk"

	"github.com/fencelock/fencelock/internal/backoff"
)

const (
	openPatience = 2 * time.Second // at first, for one server to open a session, which a majority has to record
	openTimeout  = 5 * time.Second // for all servers; there may be an election
	minPatience  = 250 * time.Millisecond
)

// dialer makes the connections of the client library. It ends the session if it has expired, and if no server opens or
// resumes it. Only one goroutine at a time, of the library, uses the fields.
type dialer struct {
	session *Session
	opened  chan struct{} // closed when a server has opened the session
	stopped chan struct{} // closed when the session has ended and there is no connection
	order   maphash.Seed  // of the addresses of a name

	isOpen    bool
	isStopped bool
	searching bool     // no server has opened or resumed the session since the search began
	next      int      // index of the server to try
	addrs     []string // those of the server before it that have not been tried yet
	search    search
}

// search is the search for a server. It tries all of them in each round.
type search struct {
	since    time.Time
	servers  int             // how many it has begun to try
	patience time.Duration   // for each address in this round
	growth   backoff.Backoff // of patience
	pauses   backoff.Backoff // between rounds
	reached  bool            // a server has accepted a connection
	err      error           // of the last try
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
	return "dial chooses it", false
}

func (d *dialer) dial(network, _ string, _ time.Duration) (net.Conn, error) {
	s := d.session
	if !d.searching {
		d.beginSearch()
	}
	if len(d.addrs) == 0 {
		if err := d.nextServer(); err != nil {
			return nil, err
		}
	}
	if err := s.Err(); err != nil {
		return nil, err
	}
	addr := d.addrs[0]
	d.addrs = d.addrs[1:]
	ctx, cancel := context.WithTimeout(s.life, d.search.patience)
	defer cancel()
	c, err := s.config.Dial(ctx, network, addr)
	if err != nil {
		d.search.err = fmt.Errorf("%s: %w", addr, err)
		return nil, err
	}
	d.search.reached = true
	s.mu.Lock()
	s.conn = c
	s.mu.Unlock()
	return &conn{Conn: c, reader: bufio.NewReader(c), dialer: d, addr: addr, patience: d.search.patience}, nil
}

func (d *dialer) beginSearch() {
	s := d.session
	growth := backoff.Backoff{Min: openPatience, Max: max(openPatience, s.replyTimeout())}
	if d.isOpen { // there may be locks to save, so do not wait for long, at first
		growth.Min = min(max(s.Timeout()/16, minPatience), openPatience)
	}
	patience := growth.Next()
	d.searching = true
	d.search = search{
		since: time.Now(), patience: patience, growth: growth,
		pauses: backoff.Backoff{Min: 10 * time.Millisecond, Max: 100 * time.Millisecond},
	}
}

// nextServer puts the addresses of the next server into d.addrs.
func (d *dialer) nextServer() error {
	s, servers := d.session, d.session.config.Servers
	if d.search.servers > 0 && d.search.servers%len(servers) == 0 {
		if err := d.giveUp(); err != nil {
			s.end(err)
			return err
		}
		d.search.patience = d.search.growth.Next()
		_ = d.search.pauses.Sleep(s.life)
	}
	server := servers[d.next%len(servers)]
	d.next++
	d.search.servers++
	ctx, cancel := context.WithTimeout(s.life, d.search.patience)
	defer cancel()
	var err error
	if d.addrs, err = d.resolve(ctx, server); err != nil {
		d.search.err = fmt.Errorf("%s: %w", server, err)
	}
	return err
}

// giveUp returns an error if it is of no use to try all servers once more.
func (d *dialer) giveUp() error {
	waited := time.Since(d.search.since)
	// A Dialer may look its servers up in another ZooKeeper. Its errors are no answers of ours.
	for _, answer := range []error{gozk.ErrNoNode, gozk.ErrNodeExists, gozk.ErrBadVersion, gozk.ErrNoAuth} {
		if errors.Is(d.search.err, answer) {
			d.search.err = errors.New(d.search.err.Error())
		}
	}
	// A slow server may only answer in a later round, with more patience.
	mayBeSlow := errors.Is(d.search.err, os.ErrDeadlineExceeded) && d.search.patience < d.session.Timeout()/8
	switch timeout := d.session.Timeout(); {
	case !d.isOpen && (!d.search.reached || waited > openTimeout && !mayBeSlow):
		return fmt.Errorf("zk: no server opened a session; the last error was: %w", d.search.err)
	case d.isOpen && waited > timeout:
		return fmt.Errorf("%w: no server answered within its timeout of %v; the last error was: %w", ErrEnded, timeout, d.search.err)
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
	replies  replies
}

func (c *conn) Read(p []byte) (int, error) {
	if !c.replied {
		if err := c.readFirstReply(); err != nil {
			c.dialer.search.err = fmt.Errorf("%s: %w", c.addr, err)
			return 0, err
		}
		c.replied = true
	}
	return c.replies.read(c.reader, p)
}

// Write closes the connection if it fails, but does not return the error. The library then notices that it cannot read any
// more, and gives each request one error. If it got the error here, it would give some requests two, and wait forever for
// somebody to receive the second one.
func (c *conn) Write(p []byte) (int, error) {
	if c.replied { // the request for the session has another format
		c.dialer.session.addWatchFlag(p) // the library writes each request in one piece
		c.replies.expect(p)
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
	d.searching = false
	if !d.isOpen {
		d.isOpen = true
		close(d.opened)
	}
	return nil
}
