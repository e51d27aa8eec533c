package testserver

import (
	"bufio"
	"testing"
)

// Filter sees each message of one connection, and returns the bytes to send in its place. Each
// direction calls it from a goroutine of its own.
type Filter func(dir Direction, message []byte) []byte

// ProxyLink is one connection through a Proxy.
type ProxyLink struct{ c *proxyConn }

// Cut closes both ends of the connection.
func (l ProxyLink) Cut() { l.c.close() }

// Silence swallows all later messages in both directions, and also the closing of either end.
func (l ProxyLink) Silence() { l.c.silent.Store(true) }

// NewFilteringProxy starts a proxy to target (host:port) for a protocol that the caller knows. read
// reads one message, and newFilter is called for each connection. It must not call the proxy.
func NewFilteringProxy(tb testing.TB, target string, read func(*bufio.Reader) ([]byte, error), newFilter func(ProxyLink) Filter) *Proxy {
	tb.Helper()
	p := newProxy(tb, target, read, nil)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.newFilter = newFilter
	return p
}
