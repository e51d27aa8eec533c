package zk_test

import (
	"context"
	"fmt"
	"log"
	"net"
	"time"

	gozk "github.com/go-zookeeper/zk"

	"github.com/fencelock/fencelock/zk"
)

// hostNames is a HostProvider that keeps the names, so that each dial resolves them again. Give
// each server a name of its own, and each connection a hostNames of its own. It never connects
// if DNS takes over a second, which is go-zookeeper's limit for a dial.
type hostNames struct {
	names          []string
	current, tried int
}

func (h *hostNames) Init(names []string) error { h.names = names; return nil }
func (h *hostNames) Len() int                  { return len(h.names) }
func (h *hostNames) Connected()                { h.tried = 0 }

// Next reports retryStart after each round of failures, which makes the client pause.
func (h *hostNames) Next() (name string, retryStart bool) {
	retryStart = h.tried > 0 && h.tried%len(h.names) == 0
	h.tried++
	h.current = (h.current + 1) % len(h.names)
	return h.names[h.current], retryStart
}

// connect opens a connection for a fence or a token source. Pass net.DialTimeout, or your own
// function for TLS.
func connect(servers []string, dial gozk.Dialer) (*gozk.Conn, error) {
	conn, _, err := gozk.Connect(servers, 10*time.Second,
		gozk.WithHostProvider(&hostNames{}), gozk.WithDialer(dial))
	return conn, err
}

// This client finds its servers again after their addresses have changed.
func ExampleClient() {
	conn, err := connect(servers, net.DialTimeout)
	if err != nil {
		log.Fatal(err)
	}
	defer conn.Close()
	fence, err := zk.NewFence(conn)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(fence.Admit(context.Background(), "report", 34))
}
