package testpg

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

// patience is how long a test waits for what takes 10 to 16 s, or else for ever.
const patience = 45 * time.Second

// RunSilence tests that nothing of a client waits for ever on one silent peer.
func RunSilence(t *testing.T, c Client) {
	for name, test := range map[string]func(*testing.T){
		"ASilentMigrateBlocksNoOther":      c.aSilentMigrateBlocksNoOther,
		"ASilentPruneHoldsNoLock":          c.aSilentPruneHoldsNoLock,
		"AWaiterSurvivesASwallowedRequest": func(t *testing.T) { SwallowEachRequest(t, c.Lease) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t)
		})
	}
}

func skipIfShort(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
}

// fallSilent runs f until its request n, which the server never gets. It reports false if f needs
// fewer requests. The connection stays open until end is called.
func fallSilent(t *testing.T, db *testserver.Postgres, n int, f func(context.Context, string) error) (silent bool, end func()) {
	r, reached, returned := newRelay(t, db.Addr()), make(chan struct{}), make(chan error, 1)
	r.reset(func(i int, _ []byte) fault {
		if i != n {
			return passed
		}
		close(reached)
		return swallowed
	})
	go func() { returned <- f(t.Context(), db.Via(r.addr())) }()
	select {
	case <-reached:
		return true, func() { r.close(); <-returned } //nolint:errcheck // f fails, as its connection is closed
	case err := <-returned:
		require.NoError(t, err)
		return false, r.close
	}
}

func (c Client) aSilentMigrateBlocksNoOther(t *testing.T) {
	skipIfShort(t)
	db := testserver.EmptyPostgres(t)
	const holders = "SELECT pid FROM pg_locks l JOIN pg_database d ON d.oid = l.database " +
		"WHERE locktype = 'advisory' AND datname = current_database()"
	for n := 1; len(db.Strings(holders)) == 0; n++ { // until a silent process has the lock
		silent, end := fallSilent(t, db, n, c.Migrate)
		t.Cleanup(end)
		require.True(t, silent)
	}
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	require.NoError(t, c.Migrate(ctx, db.URL()))
}

func (c Client) aSilentPruneHoldsNoLock(t *testing.T) {
	db := newDatabase(t)
	for n, silent := 1, true; silent; n++ {
		db.Exec("INSERT INTO fencelock_locks (key, name) VALUES (sha256('old'), 'old') ON CONFLICT DO NOTHING")
		var end func()
		silent, end = fallSilent(t, db, n, c.Prune)
		open := db.Strings("SELECT query FROM pg_stat_activity WHERE datname = current_database() " +
			"AND backend_type = 'client backend' AND pid <> pg_backend_pid() AND xact_start IS NOT NULL")
		end()
		require.Empty(t, open, "before request %d", n)
	}
}

// SwallowEachRequest lets waiters without a deadline wait for a lock. The first request of one gets
// no answer, the second request of the next, and so on. All of them must get their lock.
func SwallowEachRequest(t *testing.T, open Open) {
	skipIfShort(t)
	db := newDatabase(t)
	holder := open(t, db.URL(), fencelock.TTL(time.Hour))
	var waiters sync.WaitGroup
	defer waiters.Wait()
	for n := 1; n <= 12; n++ {
		name, r, reached := fmt.Sprint("request ", n), newRelay(t, db.Addr()), make(chan struct{})
		held, waiter := testlock.Acquire(t, holder, name), open(t, db.Via(r.addr()), fencelock.TTL(10*time.Second))
		r.reset(func(i int, _ []byte) fault {
			if i != n {
				return passed
			}
			close(reached)
			return swallowed
		})
		ctx, giveUp := context.WithCancel(t.Context())
		waiters.Go(func() {
			select {
			case <-reached:
			case <-time.After(patience): // it does not poll
			}
			assert.NoError(t, held.Release(t.Context()))
			select {
			case <-ctx.Done():
			case <-time.After(patience):
				giveUp()
			}
		})
		waiters.Go(func() {
			defer r.close()
			defer giveUp()
			lock, err := waiter.Acquire(ctx, name)
			if assert.NoError(t, err, name) {
				assert.NoError(t, lock.Release(ctx), name)
			}
		})
	}
}
