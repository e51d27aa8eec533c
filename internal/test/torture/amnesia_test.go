package torture

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/redlock"
)

// amnesia restarts a node of Redlock without its data. That excuses no second holder, as long as it
// is the only fault within a TTL. So it keeps the other faults that far away.
//
// A worker rarely has a lock on a bare majority for as long as a restart takes, so amnesia also sets
// up such a lock itself.
func (n *nemesis) amnesia() {
	name := fmt.Sprint("remembered", len(n.faults)) // for a new name, an attempt waits for all nodes
	order := n.Perm(len(n.w.voters))
	restarting, outvoted := n.w.voters[order[0]], n.w.voters[order[1]]
	time.Sleep(n.ttl)
	for _, s := range n.w.voters { // nodes that start together do not doubt each other
		time.Sleep(4*time.Second - uptime(n.t, s))
	}
	ctx := soon(n.t)
	open := func() locker {
		l, err := n.open(n.w.addrs, fencelock.TTL(time.Hour), fencelock.Holder(""), redlock.NodeTimeout(time.Minute))
		require.NoError(n.t, err)
		return l
	}

	holder := open()
	defer func() { _ = holder.Close(ctx) }()
	lock, err := holder.Acquire(ctx, name)
	require.NoError(n.t, err)
	outvoted.Do("DEL", prefix+name) // as if that node had voted for a contender

	restarting.Kill()
	require.NoError(n.t, os.RemoveAll(filepath.Join(restarting.Dir(), "appendonlydir")))
	restarting.Restart()
	require.Zero(n.t, restarting.Do("EXISTS", prefix+name), "the node has kept its data")

	contender := open()
	defer func() { _ = contender.Close(ctx) }()
	if second, err := contender.TryAcquire(ctx, name); err == nil {
		n.problems = append(n.problems, problem{"one holder", fmt.Sprintf(
			"%s: tokens %d and %d, after one node has restarted", name, lock.Token(), second.Token())})
	} else {
		require.ErrorIs(n.t, err, fencelock.ErrHeld)
	}
	time.Sleep(n.ttl)
}

func uptime(t *testing.T, s *testserver.Redis) time.Duration {
	seconds, err := strconv.Atoi(s.Info("server")["uptime_in_seconds"])
	require.NoError(t, err)
	return time.Duration(seconds) * time.Second
}
