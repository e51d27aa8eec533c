package sqllease

import (
	"cmp"
	"sync"

	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/sqlkit"
)

// PostgreSQL confirms a release before even a synchronous standby has it. So a failover can bring
// the lease back, which would block the name for a TTL. That mostly hits busy names, and the
// process that has released a busy name soon asks for it again. It then finds its own former lease
// in the row, and repeats the release. MySQL's releases are as durable as its grants, so it notes
// none.

// minRemembered is how many names a driver remembers at least. It keeps twice as many at most.
const minRemembered = 512

// lastReleases has the attempt that has last released each name. It is safe for concurrent use.
type lastReleases struct {
	mu            sync.Mutex
	recent, older map[sqlkit.Key]string // by nameOf
}

// nameOf is a hash, because a name can be long. A collision can only hide a release.
func nameOf(r lease.Request) sqlkit.Key { return sqlkit.KeyOf(r.Scope + "/" + r.Key) }

// NoteRelease remembers that the server has confirmed the release of r.
func (d *Driver) NoteRelease(r lease.Request) {
	l, name := &d.released, nameOf(r)
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.recent == nil || len(l.recent) == minRemembered {
		l.recent, l.older = map[sqlkit.Key]string{}, l.recent
	}
	l.recent[name] = r.Attempt
}

// LastRelease returns the attempt that has last released the key of r, or "".
func (d *Driver) LastRelease(r lease.Request) string {
	l, name := &d.released, nameOf(r)
	l.mu.Lock()
	defer l.mu.Unlock()
	return cmp.Or(l.recent[name], l.older[name])
}

// hasReleased reports whether the row that was read for a shows a lease that the driver has
// released.
func (d *Driver) hasReleased(a Attempt, row Row) bool {
	if a.Attempt == nobody || row.Standing(a.Attempt) != Held { // Status works on a standby, too
		return false
	}
	l, name := &d.released, nameOf(a.Request)
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.recent[name] == row.Owner || l.older[name] == row.Owner
}
