package mysql_test

import (
	"context"
	"testing"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testpairs"
	"github.com/fencelock/fencelock/mysql"
)

func TestPairsOfLeases(t *testing.T) { pairs(t, "lease") }

func TestPairsOfSessionLocks(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	t.Parallel()
	allowed := []testpairs.Exception{
		testpairs.NoTokenYet,
		testpairs.TokenOfPreviousGrant,
		testpairs.Allow("Locker.Break", `^B takes \| A breaks \| B releases, B2 takes \| D sees: nobody, D takes, B2 releases: lost,`),
		testpairs.BreakGivesUp,
	}
	heldByPrune := testpairs.Allow("Prune", `\| A prunes \| C takes[^,|]*: held|\| A2 takes[^|]*: held \| C prunes \|`)
	t.Run("advisory", func(t *testing.T) { pairs(t, "advisory", allowed...) })
	t.Run("row", func(t *testing.T) { pairs(t, "row", append(allowed, heldByPrune)...) })
}

func pairs(t *testing.T, style string, allowed ...testpairs.Exception) {
	t.Parallel()
	s := database(t)
	testpairs.Run(t, testpairs.Backend{
		Connect: func(g *testpairs.Gate) testpairs.Client {
			db := dial(t, s.Via(g.Via(t, s.Addr())))
			return testpairs.Client{
				New:   func(opts ...fencelock.Option) (testpairs.Locker, error) { return styles[style](db, opts...) },
				Prune: func(ctx context.Context) error { _, err := mysql.Prune(ctx, db); return err },
			}
		},
		Age: func(name string) {
			s.Exec("UPDATE fencelock_locks SET token = token - 700000000000, expires_at = 0 WHERE lock_key = " + keyOf(name))
		},
		Ahead:    testpairs.Minute,
		Allowed:  allowed,
		Sessions: style != "lease",
	})
}
