package torture

import (
	"fmt"
	"time"
)

// lastingNames are locked for the whole run.
var lastingNames = []string{"a", "b"}

// newNameEvery is how often the other names are replaced.
const newNameEvery = 250 * time.Millisecond

// currentNames returns the names for which the workers compete at the moment. Half of them were
// never used before this moment, as with a lock for each order. All processes share the clock, so they
// meet at a name while the server has no record of it yet.
func currentNames() []string {
	n := int64(now() / newNameEvery)
	return append([]string{fmt.Sprint("c", n), fmt.Sprint("d", n)}, lastingNames...)
}

// byName splits a history. Each part also has the stalls, which concern all names.
func (h *history) byName() map[string]*history {
	var stalls []*operation
	ops := make(map[string][]*operation)
	for _, o := range h.ops {
		if o.Kind == stall {
			stalls = append(stalls, o)
		} else {
			ops[o.Name] = append(ops[o.Name], o)
		}
	}
	parts := make(map[string]*history)
	for name := range ops {
		part := *h
		part.ops = append(ops[name], stalls...)
		parts[name] = &part
	}
	return parts
}
