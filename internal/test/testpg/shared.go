package testpg

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/internal/test/testsql"
	"github.com/fencelock/fencelock/mem"
	"github.com/fencelock/fencelock/pg"
)

// asReader calls fn under a shared lock. The tests choose their own tokens.
func asReader(t *testing.T, name string, fn func(context.Context) error) error {
	l, err := mem.New(mem.NewServer())
	return fencelock.WithLock(t.Context(), testlock.Open(t, l, err), name,
		func(ctx context.Context, _ fencelock.Token) error { return fn(ctx) }, fencelock.Shared())
}

// Right after the rollback of a reader, a former holder and a reader of another pool try to commit.
func (c Client) readersKeepTheirError(t *testing.T, db *testserver.Postgres) {
	other := c.open(t, db.URL())
	c.eachRoute(t, db, func(t *testing.T, r *relay, url string) {
		with, name := c.open(t, url), t.Name()
		for _, token := range []fencelock.Token{6, 8} { // a new name, and a known one
			gaps := 0
			gap := func() {
				gaps++
				assert.ErrorIs(t, other(t.Context(), name, token-1, write("late")), fencelock.ErrStale)
				assert.NoError(t, other(t.Context(), name, token, statements()))
			}
			r.reset(afterRollback(gap))
			err := asReader(t, name, func(ctx context.Context) error { return with(ctx, name, token, absent) })
			require.Same(t, errAbsent, err)
			r.reset(nil)
			require.Equal(t, 1, gaps)
		}
		stale := asReader(t, name, func(ctx context.Context) error { return with(ctx, name, 7, write("stale")) })
		require.ErrorIs(t, stale, fencelock.ErrStale)
		require.Empty(t, entries(db))

		requests := func(lock string, token fencelock.Token, opts ...fencelock.Option) int {
			r.reset(nil)
			require.NoError(t, asReader(t, lock, func(ctx context.Context) error {
				return with(ctx, name, token, write(fmt.Sprint(name, lock, token, len(opts))), opts...)
			}))
			return len(r.reset(nil))
		}
		alone := requests("another name", 9)
		require.Equal(t, alone, requests(name, 9), "a reader that finds its token")
		require.Greater(t, requests(name, 10), alone)
		requests(name, 11, pg.Strict())
		require.Len(t, entries(db), 4)
		db.Exec("TRUNCATE log")
	})
}

// These readers do not commit the token first, so they cannot tell whether a former holder has
// committed before the other reader. Calling again helps.
func (c Client) otherReadersGetALoudError(t *testing.T, db *testserver.Postgres) {
	r := newRelay(t, db.Addr())
	with, other := c.open(t, db.Via(r.addr())+c.Direct), c.open(t, db.URL())
	for name, read := range map[string]func(name string) error{
		"Acquire": func(name string) error { return with(t.Context(), name, 6, absent) },
		"Strict": func(name string) error {
			return asReader(t, name, func(ctx context.Context) error { return with(ctx, name, 6, absent, pg.Strict()) })
		},
	} {
		r.reset(afterRollback(func() { assert.NoError(t, other(t.Context(), name, 6, statements())) }))
		err := read(name)
		r.reset(nil)
		requireOutdated(t, err, name)
		require.ErrorContains(t, err, "call again", name)
		require.Same(t, errAbsent, read(name), name)
	}
}

// In each round, the readers of three processes share new tokens, and look for a missing row.
func (x txLocks) readersOnThreePools(t *testing.T) {
	t.Parallel()
	ctx, url := testlock.Long(t), newDatabase(t).URL()
	locker := x.NewSessions(t, url)
	pools := []testsql.TxPool{x.Open(t, url, 2), x.Open(t, url, 2), x.Open(t, url, 2)}
	find := func(testsql.ClientTx) error { return errAbsent }
	for round := range 30 {
		var all, locked sync.WaitGroup
		locked.Add(len(pools))
		meet := func() { locked.Done(); locked.Wait() }
		for i, pool := range pools {
			one := func(ctx context.Context, token fencelock.Token) error {
				meet()
				return pool.WithFence(ctx, "a", token, find)
			}
			names := []string{fmt.Sprint("own", i), "a"}
			several := func(ctx context.Context, tokens []fencelock.Token) error {
				meet()
				return pool.WithFences(ctx, names, tokens, find)
			}
			all.Go(func() {
				if round%2 == 0 {
					assert.ErrorIs(t, fencelock.WithLock(ctx, locker, "a", one, fencelock.Shared()), errAbsent, "WithLock")
				} else {
					assert.ErrorIs(t, fencelock.WithLocks(ctx, locker, names, several, fencelock.Shared()), errAbsent, "WithLocks")
				}
			})
		}
		all.Wait()
	}
}

// The job has a shared lock on a catalog, and an exclusive one on an item, whose token is new.
func (x txLocks) anExclusiveNameIsNotCommittedFirst(t *testing.T) {
	t.Parallel()
	db := newDatabase(t)
	pool := x.Open(t, db.URL(), 2)
	for token := range fencelock.Token(3) {
		var committed []string
		require.NoError(t, asReader(t, "catalog", func(ctx context.Context) error {
			return pool.WithFences(ctx, []string{"catalog", "item"}, []fencelock.Token{7, token + 1}, func(testsql.ClientTx) error {
				committed = db.Strings("SELECT claimed::text FROM fencelock_fences WHERE name LIKE '%item'")
				return nil
			})
		}))
		require.Equal(t, []string{fmt.Sprint(max(token, 1))}, committed)
	}
}

// Whichever request fails, the call does not mislead the reader.
func (c Client) eachRequestOfAReaderFails(t *testing.T, db *testserver.Postgres) {
	r := newRelay(t, db.Addr())
	with, sound := c.open(t, db.Via(r.addr())+c.Direct), c.open(t, db.URL())
	for _, f := range []fault{lostRequest, lostReply, refused} {
		for n, reached := 1, true; reached; n++ {
			name := fmt.Sprint(f, n)
			require.NoError(t, with(t.Context(), name, 5, statements()), name)
			calls := 0
			r.reset(only(n, f))
			err := asReader(t, name, func(ctx context.Context) error {
				return with(ctx, name, 6, func(Query) error { calls++; return errAbsent })
			})
			reached = n <= len(r.reset(nil))

			require.Error(t, err, name)
			require.NotErrorIs(t, err, pg.ErrCommitUnknown, name)
			require.LessOrEqual(t, calls, 1, name)
			require.True(t, reached || errors.Is(err, errAbsent), "%s: %v", name, err)
			if calls > 0 {
				require.ErrorIs(t, sound(t.Context(), name, 5, write("late")), fencelock.ErrStale, name)
			}
		}
	}
}
