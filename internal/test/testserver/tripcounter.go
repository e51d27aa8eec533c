package testserver

import (
	"bufio"
	"sync/atomic"
	"testing"
)

// TripCounter counts round trips: how often a server begins to reply, however TCP splits the
// messages.
type TripCounter struct {
	atomic.Int64

	// BeforeReply, if it is not nil, is called for each round trip before the client gets the reply.
	BeforeReply func()
}

// NewProxy starts a proxy to target (host:port) whose round trips n counts.
func (n *TripCounter) NewProxy(tb testing.TB, target string) *Proxy {
	tb.Helper()
	return NewFilteringProxy(tb, target, ReadBuffered, n.newFilter)
}

func (n *TripCounter) newFilter(ProxyLink) Filter {
	var asked atomic.Bool
	return func(dir Direction, data []byte) []byte {
		if dir == ToServer {
			asked.Store(true)
		} else if asked.Swap(false) {
			n.Add(1)
			if n.BeforeReply != nil {
				n.BeforeReply()
			}
		}
		return data
	}
}

// ReadBuffered reads the bytes that have arrived, for a [NewFilteringProxy] that knows no protocol.
func ReadBuffered(r *bufio.Reader) ([]byte, error) {
	if _, err := r.Peek(1); err != nil {
		return nil, err
	}
	data := make([]byte, r.Buffered())
	_, err := r.Read(data)
	return data, err
}
