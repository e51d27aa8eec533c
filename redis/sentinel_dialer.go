package redis

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	goredis "github.com/redis/go-redis/v9"
)

const defaultDialTimeout = 5 * time.Second // as in go-redis

// sentinelDialer lets go-redis leave a sentinel whose host has vanished.
//
// DialTimeout limits the whole search for the primary. The client first asks the sentinel that it
// has been using, and turns to the others only if that request fails before the search times out.
// So a dial must end early, and the client must not repeat one that was slow.
type sentinelDialer struct {
	connect goredis.DialHook
	limit   time.Duration
}

func newSentinelDialer(o *goredis.FailoverOptions) sentinelDialer {
	d := sentinelDialer{connect: o.Dialer, limit: o.DialTimeout / 5 * 4}
	if d.connect == nil {
		d.connect = goredis.NewDialer(&goredis.Options{DialTimeout: d.limit, TLSConfig: o.TLSConfig})
	}
	return d
}

func (d sentinelDialer) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, d.limit)
	defer cancel()
	began := time.Now()
	conn, err := d.connect(ctx, network, addr)
	if err == nil {
		return conn, nil
	}
	if op, ok := errors.AsType[*net.OpError](err); !ok || op.Op != "dial" {
		return nil, fmt.Errorf("%s: %w", addr, err) // an error of TLS does not name the server
	}
	if time.Since(began) > d.limit/4 { // "no route to host" takes 3 s
		return nil, slowDialError{err}
	}
	return nil, err
}

// slowDialError is a timeout, after which go-redis does not dial again. It has no Unwrap, because
// go-redis does so whenever it finds the *net.OpError of a dial.
type slowDialError struct{ cause error }

func (e slowDialError) Error() string { return e.cause.Error() }
func (slowDialError) Timeout() bool   { return true }
func (slowDialError) Temporary() bool { return true }
