package mistakes

import (
	"strconv"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/pg"
)

func TestALockerForEachRequestKeepsAConnectionOutsideThePool(t *testing.T) {
	t.Parallel()
	server, db := openShop(t)
	awaitConnections := func(t *testing.T, n int) {
		t.Helper()
		const count = "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND usename = 'fencelock'"
		testlock.Eventually(t, func() bool {
			return server.Strings(count)[0] == strconv.Itoa(int(db.Stat().TotalConns())+n)
		}, strconv.Itoa(n)+" connections are outside the pool")
	}
	type constructor = func(*pgxpool.Pool, ...fencelock.Option) (*pg.Locker, error)
	open := func(t *testing.T, newLocker constructor) *pg.Locker {
		l, err := newLocker(db, fencelock.TTL(10*time.Minute))
		return testlock.Open(t, l, err)
	}
	const requests = 3
	for kind, newLocker := range map[string]constructor{"advisory": pg.NewAdvisory, "row": pg.NewRow} {
		t.Run(kind, func(t *testing.T) {
			for range requests {
				testlock.Cycle(t, open(t, newLocker), kind)
			}
			awaitConnections(t, requests)
		})
		awaitConnections(t, 0) // the end of the subtest has closed the Lockers
	}
	t.Run("lease that had to wait", func(t *testing.T) {
		holder := open(t, pg.NewLease)
		waiters := func() int {
			status, err := holder.Status(t.Context(), "mugs")
			require.NoError(t, err)
			return status.Waiters
		}
		for range requests {
			lock := testlock.Try(t, holder, "mugs")
			next := testlock.Want(t, waiters, open(t, pg.NewLease), "mugs")
			testlock.Release(t, lock)
			testlock.Release(t, testlock.Receive(t, next))
		}
		awaitConnections(t, requests)
	})
	awaitConnections(t, 0)
}
