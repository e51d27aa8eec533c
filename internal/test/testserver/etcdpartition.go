package testserver

import (
	"bytes"
	"sync/atomic"
	"testing"
)

// EtcdClusterToPartition starts a cluster of three whose members reach each other through proxies.
// isolate cuts one member off from its peers, and waits until it knows that it has no leader. Its
// clients still reach it.
func EtcdClusterToPartition(tb testing.TB) (cluster *Etcds, isolate func(*Etcd)) {
	tb.Helper()
	var isolated atomic.Pointer[Etcd]
	route := func(to *Etcd, listener string) string {
		return NewFilteringProxy(tb, listener, readSome, func(link ProxyLink) Filter {
			var request atomic.Pointer[[]byte] // the first one, whose header has the URL of its sender
			return func(_ Direction, message []byte) []byte {
				request.CompareAndSwap(nil, new(bytes.Clone(message)))
				if e := isolated.Load(); e != nil && (e == to || bytes.Contains(*request.Load(), []byte(e.peer))) {
					link.Cut()
					return nil
				}
				return message
			}
		}).Addr()
	}
	return &Etcds{tb, startEtcds(tb, etcdBinary(tb), 3, nil, route)}, func(e *Etcd) {
		tb.Helper()
		isolated.Store(e)
		if !poll(startTime, func() bool { return e.Metric("etcd_server_has_leader") == 0 }) {
			tb.Fatalf("testserver: the member still has a leader after %v", startTime)
		}
	}
}

// peerRoute returns the address at which the other members reach the listener of a member.
type peerRoute func(to *Etcd, listener string) string

func directRoute(_ *Etcd, listener string) string { return listener }
