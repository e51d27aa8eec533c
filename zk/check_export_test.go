package zk

import (
	"context"
	"maps"
	"net"
	"slices"
)

// Resolve makes every name of a new Locker stand for these IP addresses, and each of them for a server.
func Resolve(l *Locker, servers map[string]string) {
	l.driver.config.Lookup = func(context.Context, string) ([]string, error) { return slices.Collect(maps.Keys(servers)), nil }
	l.driver.config.Dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
		ip, _, _ := net.SplitHostPort(addr)
		return new(net.Dialer).DialContext(ctx, network, servers[ip])
	}
}
