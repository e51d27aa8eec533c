package testpg

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"io"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/fencelock/fencelock/internal/test/testserver"
)

// fault is what a relay does to a request.
type fault string

const (
	passed      fault = ""
	lostRequest fault = "lost request" // the connection ends before the server has the request
	lostReply   fault = "lost reply"   // it ends when the server has carried the request out
	refused     fault = "refused"      // the server raises an error instead
	swallowed   fault = "swallowed"    // from now on, neither side hears anything of the other
	unheard     fault = "unheard"      // the same, but the server has carried the request out
)

// relay stands between any client and the server, and sees each request. A request is all that the
// client sends before it waits for a reply, so it costs one round trip. The pings of pools pass
// unseen.
type relay struct {
	proxy *testserver.Proxy

	mu       sync.Mutex
	requests [][]byte
	decide   func(n int, request []byte) fault // may be nil; n counts from 1
}

func newRelay(t testing.TB, target string) *relay {
	r := &relay{}
	r.proxy = testserver.NewFilteringProxy(t, target, readMessage, r.newFilter)
	return r
}

func (r *relay) addr() string { return r.proxy.Addr() }

// close ends all connections, also those that have fallen silent.
func (r *relay) close() { r.proxy.Close() }

// reset returns the requests since the last call, and lets decide choose the faults of the next ones.
func (r *relay) reset(decide func(n int, request []byte) fault) (requests [][]byte) {
	r.mu.Lock()
	defer r.mu.Unlock()
	requests, r.requests, r.decide = r.requests, nil, decide
	return requests
}

// only is the argument of reset for one fault.
func only(number int, f fault) func(int, []byte) fault {
	return func(n int, _ []byte) fault {
		if n == number {
			return f
		}
		return passed
	}
}

func (r *relay) faultOf(request []byte) fault {
	r.mu.Lock()
	defer r.mu.Unlock()
	if request[0] == 'X' || bytes.Contains(request, []byte("-- ping")) {
		return passed
	}
	r.requests = append(r.requests, request)
	if r.decide == nil {
		return passed
	}
	return r.decide(len(r.requests), request)
}

// refusal is what the server gets in place of a request that is refused.
var refusal, _ = (&pgproto3.Query{String: "DO $$ BEGIN RAISE disk_full; END $$"}).Encode(nil)

// newFilter collects the messages of each request, and then applies its fault.
func (r *relay) newFilter(link testserver.ProxyLink) testserver.Filter {
	const (
		readyForQuery = 'Z'
		endOfRequest  = "QSXp" // Query, Sync, Terminate, or a password
	)
	var collected []byte
	var losesReply, fallsSilent atomic.Bool
	return func(dir testserver.Direction, message []byte) []byte {
		if dir == testserver.ToClient {
			if fallsSilent.Load() {
				link.Silence()
				return nil
			}
			if !losesReply.Load() {
				return message
			}
			if message[0] == readyForQuery {
				link.Cut()
			}
			return nil
		}
		if message[0] == untyped {
			return message
		}
		if collected = append(collected, message...); !bytes.ContainsAny(message[:1], endOfRequest) {
			return nil
		}
		request := collected
		collected = nil
		switch r.faultOf(request) {
		case lostRequest:
			link.Cut()
			return nil
		case swallowed:
			link.Silence()
			return nil
		case lostReply:
			losesReply.Store(true)
		case unheard:
			fallsSilent.Store(true)
		case refused:
			return refusal
		}
		return request
	}
}

// untyped is the first byte of a connection's first message, which begins with its length.
const untyped = 0

func readMessage(from *bufio.Reader) ([]byte, error) {
	head, err := from.Peek(5)
	if err != nil {
		return nil, err
	}
	size := 1 + binary.BigEndian.Uint32(head[1:])
	if head[0] == untyped {
		size = binary.BigEndian.Uint32(head)
	}
	message := make([]byte, size)
	_, err = io.ReadFull(from, message)
	return message, err
}
