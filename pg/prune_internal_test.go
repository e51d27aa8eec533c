package pg

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/pgstore"
)

// Without its tombstone, a late statement of the attempt would take the lock for a TTL.
func TestPruneKeepsANewTombstoneOfAnOldName(t *testing.T) {
	t.Parallel()
	d, server := driven(t)
	server.Exec("INSERT INTO fencelock_locks (key, name) VALUES ($1, 'k')", pgstore.Key("k"))
	late := request("k", time.Hour)
	require.NoError(t, d.Undo(soon(t), late))
	require.NoError(t, second(Prune(soon(t), d.db.pool)))
	require.ErrorIs(t, second(d.Try(soon(t), late)), fencelock.ErrLost)
}

// The snapshot of the statement still shows the row, so it neither updates nor inserts one.
func TestALeaseIsGrantedIfItsRowIsPrunedDuringTheStatement(t *testing.T) {
	t.Parallel()
	d, server := driven(t)
	server.Exec("INSERT INTO fencelock_locks (key, name) VALUES ($1, 'k')", pgstore.Key("k"))
	pruning, err := d.db.pool.Begin(soon(t))
	require.NoError(t, err)
	defer func() { _ = pruning.Rollback(soon(t)) }()
	require.NoError(t, second(pruning.Exec(soon(t), "DELETE FROM fencelock_locks")))

	tried := make(chan error, 1)
	go func() { tried <- second(d.Try(t.Context(), request("k", time.Hour))) }()
	blocked(t, server, 1)
	require.NoError(t, pruning.Commit(soon(t)))
	require.NoError(t, <-tried)
	require.ErrorIs(t, second(d.Try(soon(t), request("k", time.Hour))), fencelock.ErrHeld)
}

// Another program locks the row without a counter, so the row looks unused.
func TestPruneDoesNotWaitForTheHolderOfARow(t *testing.T) {
	t.Parallel()
	d, server := driven(t)
	server.Exec("INSERT INTO fencelock_rows (key, name) VALUES ($1, 'k')", pgstore.Key("k"))
	holder, err := d.db.pool.Begin(soon(t))
	require.NoError(t, err)
	defer func() { _ = holder.Rollback(soon(t)) }()
	require.NoError(t, second(holder.Exec(soon(t), "SELECT FROM fencelock_rows FOR UPDATE")))

	require.NoError(t, second(Prune(soon(t), d.db.pool)))
	require.Equal(t, []string{"k"}, server.Strings("SELECT name FROM fencelock_rows"))
}
