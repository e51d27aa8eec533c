package zksession

import (
	"cmp"
	"context"
	"hash/maphash"
	"net"
	"net/netip"
	"slices"
)

// resolve returns the addresses of a server. One name often stands for a whole ensemble, and a
// net.Dialer would always choose the first address that accepts a connection, even if that server
// hangs.
//
// The order is random, but the same each time for one session. So the address that has just failed
// is the last one to be tried again.
func (d *dialer) resolve(ctx context.Context, server string) ([]string, error) {
	lookup := d.session.config.Lookup
	host, port, err := net.SplitHostPort(server)
	if _, notAnIP := netip.ParseAddr(host); lookup == nil || err != nil || host == "" || notAnIP == nil {
		return []string{server}, nil //nolint:nilerr // Dial reports what is wrong with it
	}
	ips, err := lookup(ctx, host)
	if err != nil {
		return nil, err
	}
	var addrs []string
	for _, ip := range ips {
		addrs = append(addrs, net.JoinHostPort(ip, port))
	}
	if len(addrs) == 0 {
		return []string{server}, nil
	}
	slices.SortFunc(addrs, func(a, b string) int {
		// IPv4 comes first, because a broken route for IPv6 would cost a timeout for each address.
		return cmp.Or(cmp.Compare(family(a), family(b)), cmp.Compare(maphash.String(d.order, a), maphash.String(d.order, b)))
	})
	return addrs, nil
}

func family(addr string) int {
	if addr[0] == '[' {
		return 6
	}
	return 4
}
