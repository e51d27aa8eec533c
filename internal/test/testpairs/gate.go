package testpairs

import (
	"bufio"
	"sync"
	"testing"

	"github.com/fencelock/fencelock/internal/test/testserver"
)

// Gate counts the requests of a process, and can hold them back.
type Gate struct {
	mu              sync.Mutex
	left            int // until the first request that is held back
	reached, opened chan struct{}
}

// Pass is called before each request.
func (g *Gate) Pass() {
	g.mu.Lock()
	g.left--
	held, opened := g.opened != nil && g.left <= 0, g.opened
	if held && g.left == 0 {
		close(g.reached)
	}
	g.mu.Unlock()
	if held {
		<-opened
	}
}

// Via returns the address of a proxy to addr. All that a client writes at once is one request.
func (g *Gate) Via(t testing.TB, addr string) string {
	read := func(r *bufio.Reader) ([]byte, error) {
		if _, err := r.Peek(1); err != nil {
			return nil, err
		}
		data := make([]byte, r.Buffered())
		_, err := r.Read(data)
		return data, err
	}
	filter := func(dir testserver.Direction, data []byte) []byte {
		if dir == testserver.ToServer {
			g.Pass()
		}
		return data
	}
	return testserver.NewFilteringProxy(t, addr, read, func(testserver.ProxyLink) testserver.Filter { return filter }).Addr()
}

// pending is a call in the background.
type pending struct {
	reached, done chan struct{}
	open          func()
}

// start makes a call, and holds back its k-th request and all later ones.
func (g *Gate) start(k int, call func()) pending {
	opened := make(chan struct{})
	p := pending{make(chan struct{}), make(chan struct{}), sync.OnceFunc(func() { close(opened) })}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.left, g.reached, g.opened = k, p.reached, opened
	go func() { call(); close(p.done) }()
	return p
}

// isHeldBack waits until the call is held back or over.
func (p pending) isHeldBack() bool {
	select {
	case <-p.reached:
		return true
	case <-p.done:
		return false
	}
}

func (p pending) finish() { p.open(); <-p.done }
