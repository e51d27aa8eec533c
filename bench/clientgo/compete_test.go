package clientgo

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/test/testserver"
)

// The two kinds take turns. Each challenger first watches a live leader for longer than any lease
// lasts, and then follows its release or its crash.
func TestNeverBothLead(t *testing.T) {
	t.Parallel()
	server := testserver.SharedKube(t)
	clientGo := func(releaseOnCancel bool) elector {
		return theirs(4*time.Second, 2500*time.Millisecond, 250*time.Millisecond, releaseOnCancel)
	}
	for what, c := range map[string]struct {
		clientGo elector
		end      func(*candidate)
	}{
		"release": {clientGo(true), func(c *candidate) { c.release() }},
		"crash":   {clientGo(true), (*candidate).crash},
		// With ReleaseOnCancel, client-go would go on leading for as long as its release hangs.
		"hang": {clientGo(false), (*candidate).hang},
	} {
		t.Run(what+", client-go creates the Lease", func(t *testing.T) {
			t.Parallel()
			takeTurns(t, server, c.end, c.clientGo, ours(3*time.Second), c.clientGo)
		})
		t.Run(what+", fencelock creates the Lease", func(t *testing.T) {
			t.Parallel()
			takeTurns(t, server, c.end, ours(3*time.Second), c.clientGo, ours(3*time.Second))
		})
	}
}

// takeTurns lets each elector follow the one before it, which is ended by end.
func takeTurns(t *testing.T, server *testserver.Kube, end func(*candidate), electors ...elector) {
	const watch = 7 * time.Second
	l := lease{server, server.NewNamespace(), "operator.example.com"}
	leader := start(t, l, electors[0])
	term := leader.term(time.Minute)
	require.NotNil(t, term)
	for i, kind := range electors[1:] {
		challenger := start(t, l, kind)
		next := challenger.term(watch)
		if next == nil {
			end(leader)
			next = challenger.term(time.Minute)
			require.NotNil(t, next, "nobody leads after hand-over %d", i)
		}
		require.Error(t, term.Err(), "both lead after hand-over %d", i)
		leader, term = challenger, next
	}
}
