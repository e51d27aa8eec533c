package clientgo

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/testserver"
)

// The two kinds take turns. Each challenger first watches a live leader for longer than any lease
// lasts, and then follows its release or its crash.
func TestNeverBothLead(t *testing.T) {
	t.Parallel()
	server := testserver.SharedKube(t)
	const watch = 7 * time.Second
	kinds := []elector{theirs(4*time.Second, 2500*time.Millisecond, 250*time.Millisecond), ours(3 * time.Second)}
	for first, creator := range []string{"client-go", "fencelock"} {
		t.Run(creator+" creates the Lease", func(t *testing.T) {
			t.Parallel()
			l := lease{server, server.NewNamespace(), "operator.example.com"}
			leader := start(t, l, kinds[first])
			term := leader.term(time.Minute)
			require.NotNil(t, term)
			for i, crash := range []bool{false, false, true, true} {
				challenger := start(t, l, kinds[(first+i+1)%2])
				next := challenger.term(watch)
				if next == nil {
					if crash {
						leader.crash()
					} else {
						leader.release()
					}
					next = challenger.term(time.Minute)
					require.NotNil(t, next, "nobody leads after hand-over %d", i)
				}
				require.Error(t, term.Err(), "both lead after hand-over %d", i)
				leader, term = challenger, next
			}
		})
	}
}
