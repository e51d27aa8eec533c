package redisnode

import (
	"context"
	"errors"
	"net"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/fencelock/fencelock/internal/backoff"
)

const (
	pingEvery      = 3 * time.Second // of silence; if that gets no answer either, the connection is dead
	reconnectPause = 20 * time.Millisecond
	reconnectMax   = time.Second
)

// Subscribe opens a connection for the messages of one channel. It returns when the server has confirmed the
// subscription, or with the error that prevented it. Call stop to close the connection.
//
// onMessage is called with each message, one at a time. If the connection breaks, a new one replaces it. Then messages may
// have been missed, and onMessage is called with an empty one. It must not block, and it may still be called once
// after stop.
func (n *Node) Subscribe(ctx context.Context, channel string, onMessage func(message string)) (stop func(), err error) {
	life, cancel := context.WithCancel(context.WithoutCancel(ctx))
	s := &subscription{node: n, channel: channel, pingEvery: n.pingEvery, onMessage: onMessage, confirmed: make(chan error, 1)}
	n.Go(func() { s.run(life) })
	select {
	case err = <-s.confirmed:
	case <-ctx.Done():
		err = ctx.Err()
	}
	if err != nil {
		cancel()
		return nil, err
	}
	return cancel, nil
}

type subscription struct {
	node      *Node
	channel   string
	pingEvery time.Duration
	onMessage func(message string)
	confirmed chan error // the result of the first connection; capacity 1
}

// run keeps a connection open until life ends. If the first one cannot be opened, it gives up.
func (s *subscription) run(life context.Context) {
	first, pauses := true, backoff.Backoff{Min: reconnectPause, Max: reconnectMax}
	onConfirmed := func() {
		pauses.Reset()
		if first {
			first = false
			s.confirmed <- nil
		} else {
			s.onMessage("")
		}
	}
	for {
		err := s.receive(life, onConfirmed)
		if first {
			s.confirmed <- err
			return
		}
		if pauses.Sleep(life) != nil {
			return
		}
	}
}

// receive opens a connection and receives messages until it breaks or life ends.
func (s *subscription) receive(life context.Context, onConfirmed func()) error {
	server, err := s.node.masterFor(life, s.channel)
	if err != nil {
		return err
	}
	conn := server.Subscribe(life)
	defer conn.Close()
	defer context.AfterFunc(life, func() { _ = conn.Close() })() // ends the read below
	if err = conn.Subscribe(life, s.channel); err != nil {
		return err
	}
	for pinged := false; ; {
		message, err := conn.ReceiveTimeout(life, s.pingEvery)
		var timeout net.Error
		if errors.As(err, &timeout) && timeout.Timeout() && !pinged {
			pinged, err = true, conn.Ping(life)
			if err == nil {
				continue
			}
		}
		if err != nil {
			return err
		}
		pinged = false
		switch m := message.(type) {
		case *redis.Subscription:
			onConfirmed()
		case *redis.Message:
			s.onMessage(m.Payload)
		}
	}
}
