package redlock

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
)

func TestCloseFreesLocksOnTheNodesWhoseClientsAreOpen(t *testing.T) {
	t.Parallel()
	e := start(t, 3)
	for name, closed := range map[string]int{"minority": 1, "majority": 2} {
		nodes := clients(t, e.addrs()...)
		l := open(t, nodes, fencelock.TTL(time.Hour))
		acquire(t, l, name)
		e.eventuallyHeld(t, name)
		for _, c := range nodes[:closed] {
			require.NoError(t, c.Close())
		}
		require.NoError(t, l.Close(testlock.Long(t)), name)
		for _, s := range e[closed:] {
			require.EqualValues(t, 0, s.Do("EXISTS", "fencelock/"+name), name)
		}
	}
}
