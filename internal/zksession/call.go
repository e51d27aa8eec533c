package zksession

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	gozk "github.com/go-zookeeper/zk"

	"github.com/fencelock/fencelock/internal/lease"
)

// ErrInterrupted means that the connection broke before the reply arrived. The request may have had its effect.
var ErrInterrupted = errors.New("zk: the connection broke before the reply arrived")

// Await runs f in its own goroutine. It returns the result of f, or returns at once when ctx ends. The library's calls need
// this, because they do not know contexts. A call that is left behind may still have its effect. It returns when its
// connection breaks at the latest.
func Await[T any](ctx context.Context, f func() (T, error)) (v T, err error) {
	if err := ctx.Err(); err != nil {
		return v, err
	}
	type result struct {
		v   T
		err error
	}
	done := make(chan result, 1)
	go func() {
		v, err := f()
		done <- result{v, err}
	}()
	select {
	case r := <-done:
		return r.v, r.err
	case <-ctx.Done():
		return v, ctx.Err()
	}
}

// Do makes a call that does no harm if it has its effect twice: it is repeated if the connection breaks.
func Do[T any](ctx context.Context, s *Session, f func(*gozk.Conn) (T, error)) (T, error) {
	return repeat(ctx, func() (v T, err error) {
		client, end, err := s.Begin(ctx)
		if err != nil {
			return v, err
		}
		v, err = f(client)
		return v, end(err)
	})
}

func repeat[T any](ctx context.Context, f func() (T, error)) (T, error) {
	for {
		v, err := Await(ctx, f)
		if !errors.Is(err, ErrInterrupted) {
			return v, err
		}
	}
}

// Begin waits until a call can be made. If it returns an error, none may be made. Otherwise, the caller makes one call with
// client and passes its error to end, which returns ErrEnded, ErrInterrupted or the server's error.
func (s *Session) Begin(ctx context.Context) (client *gozk.Conn, end func(error) error, err error) {
	select {
	case <-s.ready:
	case <-s.life.Done():
		return nil, nil, s.Err()
	case <-ctx.Done():
		return nil, nil, ctx.Err()
	}
	select {
	case s.slots <- struct{}{}:
	default:
		defer s.AwaitTurn(ctx)()
		select {
		case s.slots <- struct{}{}:
		case <-s.life.Done():
			return nil, nil, s.Err()
		case <-ctx.Done():
			return nil, nil, ctx.Err()
		}
	}
	unanswered := s.disconnectAfter(s.Timeout())
	return s.client, func(err error) error {
		unanswered.Stop()
		if !isConnectionError(err) {
			s.answered.Store(new(time.Now()))
		}
		<-s.slots
		return s.explain(err)
	}, nil
}

// AwaitTurn is lease.AwaitTurn for a wait behind the calls of the session.
func (s *Session) AwaitTurn(ctx context.Context) (done func()) {
	return lease.AwaitTurn(ctx, func() time.Time { return *s.answered.Load() })
}

// disconnectAfter interrupts all calls unless the timer is stopped in time. The library has no
// timeout for a call: it waits for ever if pings are answered and the call is not.
func (s *Session) disconnectAfter(timeout time.Duration) *time.Timer {
	// By then, the library may have another connection than now.
	return time.AfterFunc(timeout, func() { s.disconnect(s.connection()) })
}

// explain returns what an error of the library means to the caller.
func (s *Session) explain(err error) error {
	switch {
	case errors.Is(err, gozk.ErrSessionExpired):
		s.end(fmt.Errorf("%w: %w", ErrEnded, err))
		return s.Err()
	case !isConnectionError(err):
		return err // nil, or the server's answer
	case s.Err() != nil:
		return s.Err()
	}
	return fmt.Errorf("%w: %w", ErrInterrupted, err)
}

func isConnectionError(err error) bool {
	for _, e := range []error{
		gozk.ErrConnectionClosed, gozk.ErrClosing, gozk.ErrNoServer, gozk.ErrSessionMoved,
		io.EOF, io.ErrUnexpectedEOF, net.ErrClosed,
	} {
		if errors.Is(err, e) {
			return true
		}
	}
	return errors.As(err, new(net.Error))
}
