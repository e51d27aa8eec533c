package pg_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/pg"
)

// The server is a stand-in with the one table of Citus that we read.
func TestCheckWarnsOfACitusWorker(t *testing.T) {
	t.Parallel()
	db := database(t)
	pool := connect(t, db.URL())
	l, err := pg.NewLease(pool)
	require.NoError(t, err)

	db.Exec(`CREATE TABLE pg_dist_local_group AS SELECT 1 AS groupid; GRANT SELECT ON pg_dist_local_group TO PUBLIC`)
	require.NoError(t, pg.Migrate(long(t), pool, pg.TablePrefix("new_")), "all clients may use this node")
	testlock.Check(t, l).Require(t, "cluster", fencelock.LevelWarning, "coordinator")

	db.Exec(`UPDATE pg_dist_local_group SET groupid = 0`)
	testlock.Check(t, l).Require(t, "cluster", fencelock.LevelUnknown, "FOR NO KEY UPDATE")
}
