package zk

import (
	"fmt"
	"strings"

	"github.com/fencelock/fencelock/internal/option"
)

// Other clients of ZooKeeper write a chroot after the servers, and begin paths with a slash. Here,
// neither has ever chosen the place of a lock. If that changed, processes of two versions would
// hold the same lock at two paths. So New only says what to write instead.

// allAtOnce is part of each such advice.
const allAtOnce = "a new prefix moves the locks, so stop all processes that use the old one first"

// checkAddresses returns an error if no address can work because it is in the notation of other
// clients, and a warning if only some cannot. A Dialer may understand any address.
func checkAddresses(servers []string, prefix string, hasDialer bool) (warning, err error) {
	usable := hasDialer
	for _, addr := range servers {
		host, chroot, hasChroot := strings.Cut(addr, "/")
		switch {
		case len(addr) > option.MaxName: // the errors below, and those of a dial, would repeat it
			return nil, fmt.Errorf("the address %.80q… is too long: it has %d bytes", addr, len(addr))
		case hasChroot && host != "": // without a host, it is the path of a socket, for a Dialer
			place := strings.TrimLeft(strings.TrimRight(chroot, "/")+"/"+strings.TrimLeft(prefix, "/"), "/")
			warning = fmt.Errorf("the address %q has a chroot, which is not supported; pass each host:port by itself, "+
				"and write Prefix(%q) to keep the locks there", addr, place)
		case strings.Contains(addr, ",") && !hasDialer:
			warning = fmt.Errorf(`the address %q is a list; pass each host:port by itself, for example with strings.Split(list, ",")`, addr)
		default:
			usable = true
		}
	}
	switch {
	case warning == nil:
		return nil, nil
	case !usable:
		return nil, warning
	}
	return fmt.Errorf("zk: %w; %s", warning, allAtOnce), nil
}

// checkPrefix returns a warning if prefix looks like an absolute path.
func checkPrefix(prefix string) (warning error) {
	if !strings.HasPrefix(prefix, "/") {
		return nil
	}
	return fmt.Errorf("zk: the prefix %q puts the locks under %s, where they do not exclude those of other clients at the path %[1]s; "+
		"use the prefix %[3]q instead; %s", prefix, newTree(prefix).folder, strings.TrimLeft(prefix, "/"), allAtOnce)
}
