package torture

import (
	"context"
	"testing"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

type locker interface {
	fencelock.Locker
	Close(ctx context.Context) error
}

// backend is how one is started, and used by a worker.
type backend struct {
	ttl   time.Duration
	start func(t *testing.T) world
	open  func(servers []string, opts ...fencelock.Option) (locker, error)
}

var backends map[string]backend

// node is a server.
type node interface {
	Pause()
	Resume()
	Kill()
	Restart()
}

// world is what a backend stands on, and what can be done to it. What cannot is nil.
type world struct {
	nodes  []node
	leader func() node
	addrs  []string                      // of the nodes
	urls   func(addrs []string) []string // what a worker gets to reach them at other addresses

	step      func(d time.Duration) // the wall clocks of a majority
	wall      bool                  // the locks depend on them
	remove    func(name string)     // the record of a hold, by hand
	wipe      func()                // the memory of a minority
	forget    func(d time.Duration) // all names, again and again, while the clock is set back by d
	failover  func()                // to a replica that lacks the last writes
	planned   func()                // failover: no write is lost, and open connections stay at the old primary
	redundant bool                  // the locks need only a majority of the nodes, and no node leads the others
	compact   func()
	reap      func(name string) // all that the servers know of a name
	terminate func()            // a session at the server
	session   bool              // a hold is a session, and ends with it
	pings     bool              // the holder finds out only by a ping that its session has ended

	voters []*testserver.Redis // the nodes of Redlock, of which one can restart without its data

	residue func() []string // what is left of locks
}
