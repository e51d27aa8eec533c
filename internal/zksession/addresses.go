package zksession

import (
	"context"
	"hash/maphash"
	"slices"
)

// Addresses returns each address that the servers stand for, sorted. It leaves out the IPv6
// addresses of a name that also has IPv4, and keeps a name that cannot be looked up.
func (c Config) Addresses(ctx context.Context) (all []string) {
	d := &dialer{session: &Session{config: c}, order: maphash.MakeSeed()}
	for _, server := range c.Servers {
		addrs, err := d.resolve(ctx, server)
		if err != nil {
			addrs = []string{server}
		}
		first := family(addrs[0])
		all = append(all, slices.DeleteFunc(addrs, func(addr string) bool { return family(addr) != first })...)
	}
	slices.Sort(all)
	return slices.Compact(all)
}
