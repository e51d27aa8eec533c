package zk

import (
	"context"
	"errors"
	"sync"

	gozk "github.com/go-zookeeper/zk"

	"github.com/fencelock/fencelock/internal/zksession"
)

// Each call that shares a lock has a node of its own. If each also listed the queue, the work of a
// burst would grow with the square of its calls. So calls share their listings, and a release in a
// crowd only counts the nodes. Correctness depends on neither.

// crowd is how many nodes in a queue are too many to list for a release.
const crowd = 64

// listing is one look at a queue. Several attempts may read it, so nobody changes it.
type listing struct {
	container *gozk.Stat // nil if it does not exist
	nodes     []string
	exclusive []string // the nodes of those who want the lock alone
	first     string   // the node of the holder, or ""
}

func newListing(nodes []string, container *gozk.Stat) listing {
	first, _ := firstOf(nodes)
	return listing{container, nodes, exclusiveNodes(nodes), first}
}

// list looks at the queue of an attempt. The request is sent after list was called.
func (d *driver) list(ctx context.Context, a *attempt) (listing, error) {
	if !a.request.Shared { // the engine makes one attempt at a time for such a name
		nodes, container, err := children(ctx, a.session, a.queue)
		return newListing(nodes, container), err
	}
	r := d.unsent.join(context.WithoutCancel(ctx), queueInSession{a.session, a.queue})
	done := a.session.AwaitTurn(ctx)
	select {
	case <-r.sent:
	case <-ctx.Done():
	}
	done()
	select {
	case <-r.done:
		return r.listing, r.err
	case <-ctx.Done():
		return listing{}, ctx.Err()
	}
}

// unsentListings are the requests for a listing that still wait for their turn in the session. For
// whoever joins one, it is as recent as a request of its own.
type unsentListings struct {
	mu       sync.Mutex
	requests map[queueInSession]*listingRequest
}

type queueInSession struct {
	session *zksession.Session
	path    string
}

type listingRequest struct {
	sent    chan struct{} // closed when it no longer waits for its turn
	done    chan struct{} // closed when the other fields are set, with the session at the latest
	listing listing
	err     error
}

func (u *unsentListings) join(ctx context.Context, q queueInSession) *listingRequest {
	u.mu.Lock()
	defer u.mu.Unlock()
	r := u.requests[q]
	if r == nil {
		if u.requests == nil {
			u.requests = make(map[queueInSession]*listingRequest)
		}
		r = &listingRequest{sent: make(chan struct{}), done: make(chan struct{})}
		u.requests[q] = r
		go u.send(ctx, q, r)
	}
	return r
}

func (u *unsentListings) send(ctx context.Context, q queueInSession, r *listingRequest) {
	defer close(r.done)
	defer u.remove(q, r) // if the session ends first
	r.listing, r.err = zksession.Do(ctx, q.session, func(client *gozk.Conn) (listing, error) {
		u.remove(q, r)
		nodes, container, err := client.Children(q.path)
		if errors.Is(err, gozk.ErrNoNode) {
			return listing{}, nil
		}
		return newListing(nodes, container), err
	})
}

func (u *unsentListings) remove(q queueInSession, r *listingRequest) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.requests[q] == r {
		delete(u.requests, q)
		close(r.sent)
	}
}

func (d *driver) holderNode(a *attempt) string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return a.first
}

// findNextHolder lists the queue of a, whose first node has gone. It also tells the other attempts
// that wait to share the lock, so that they need no listing of their own.
func (d *driver) findNextHolder(ctx context.Context, a *attempt, gone string) error {
	seen, err := d.list(ctx, a)
	if err != nil {
		return err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	a.first = seen.first
	if a.request.Shared {
		for _, other := range d.attempts {
			if other.first == gone { // the name of a node is unique
				other.first = seen.first
			}
		}
	}
	return nil
}

// isStillInCrowd reports whether the queue was crowded when the attempt entered it, and still is.
// Should all the others want the lock alone, the first of them deletes the shared token.
func (a *attempt) isStillInCrowd(client *gozk.Conn) bool {
	if !a.inCrowd {
		return false
	}
	exists, container, err := client.Exists(a.queue)
	return err == nil && exists && container.NumChildren > crowd
}
