package testpg

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/pg"
)

// This file tests WithFence request by request.

// eachRoute runs a test directly and behind PgBouncer. url leads through the relay.
func (c Client) eachRoute(t *testing.T, db *testserver.Postgres, test func(t *testing.T, r *relay, url string)) {
	t.Run("direct", func(t *testing.T) {
		r := newRelay(t, db.Addr())
		test(t, r, db.Via(r.addr())+c.Direct)
	})
	t.Run("behind PgBouncer", func(t *testing.T) {
		r := newRelay(t, testserver.PgBouncer(t, db).Addr())
		test(t, r, db.Via(r.addr())+c.Pooler)
	})
}

func isCommit(request []byte) bool {
	return bytes.Contains(bytes.ToUpper(request), []byte("COMMIT\x00"))
}

// Whichever request fails, the error says truthfully what has been committed.
func (c Client) eachRequestFailsInTurn(t *testing.T, db *testserver.Postgres) {
	sound := c.open(t, db.URL())
	c.eachRoute(t, db, func(t *testing.T, r *relay, url string) {
		with := c.open(t, url)
		eachRequestAfterAnErrorFails(t, r, with, sound)
		for _, token := range []fencelock.Token{4, 6} { // the fence has admitted 5
			for _, f := range []fault{lostRequest, lostReply, refused} {
				for n, reached := 1, true; reached; n++ {
					name := fmt.Sprintf("%s, token %d, %s %d", t.Name(), token, f, n)
					require.NoError(t, with(t.Context(), name, 5, func(Query) error { return nil }), name)
					calls, failed := 0, false
					r.reset(only(n, f))
					err := with(t.Context(), name, token, func(q Query) error {
						calls++
						failure := write(name)(q)
						if failure == nil {
							failure = recoverFromError(q)
						}
						failed = failure != nil
						return failure
					}, pg.Strict())
					requests := r.reset(nil)
					reached = n <= len(requests)

					var committed string // a new transaction waits for the end of the old one
					fenceErr := sound(t.Context(), name, 5, func(q Query) (failure error) {
						committed, failure = q("SELECT count(*)::text FROM log WHERE entry = '" + name + "'")
						return failure
					})
					raised := errors.Is(fenceErr, fencelock.ErrStale)
					written := slices.Contains(entries(db), name)
					if raised {
						require.True(t, written || failed, "%s: the fence was raised without a write or an error", name)
					} else {
						require.NoError(t, fenceErr, name)
						require.Equal(t, "0", committed, "%s: a write without the fence", name)
					}
					unknown := errors.Is(err, pg.ErrCommitUnknown)
					require.Equal(t, reached && isCommit(requests[n-1]), unknown, "%s: %v", name, err)
					if !unknown {
						require.Equal(t, err == nil, written, "%s: %v", name, err)
					}
					if token == 4 {
						require.Zero(t, calls, name)
						require.Error(t, err, name)
					} else {
						require.LessOrEqual(t, calls, 1, name)
						require.NotErrorIs(t, err, fencelock.ErrStale, name)
						require.True(t, reached || err == nil, "%s: %v", name, err)
					}
				}
			}
		}
	})
}

// recoverFromError makes pgx send a request of its own before the next one, to clean up its cache.
func recoverFromError(q Query) error {
	if _, err := q("SAVEPOINT s"); err != nil {
		return err
	}
	_, _ = q("SELECT (1 / 0)::text")
	_, err := q("ROLLBACK TO s")
	return err
}

// The job is what the pages tell people to write: lock a new name, write behind the fence, release.
func (c Client) theJobTakesFewRoundTrips(t *testing.T, db *testserver.Postgres) {
	c.eachRoute(t, db, func(t *testing.T, r *relay, url string) {
		with, l := c.open(t, url), c.Lease(t, url, fencelock.TTL(time.Hour))
		job := func(name string, opts ...fencelock.Option) int {
			r.reset(nil)
			require.NoError(t, fencelock.WithLock(t.Context(), l, t.Name()+name, func(ctx context.Context, token fencelock.Token) error {
				return with(ctx, t.Name()+name, token, func(q Query) error {
					_, err := q("UPDATE log SET entry = entry")
					return err
				}, append(opts, pg.IdleTimeout(time.Hour))...)
			}))
			return len(r.reset(nil))
		}
		for i, opts := range [][]fencelock.Option{nil, {pg.Strict(), c.Serializable, pg.Schema("public"), fencelock.Prefix("other/")}} {
			job(fmt.Sprint("the client prepares its statements ", i), opts...)
			require.Equal(t, c.JobRoundTrips, job(fmt.Sprint(i), opts...))
		}
		l = c.Lease(t, url, fencelock.TTL(time.Hour), pg.Schema("public"))
		job("the new pool prepares its statements")
		require.Equal(t, min(c.JobRoundTrips, 7), job("without a search for the schema"))
	})
}

// These are the ways in which the function can end the transaction behind our back.
func (c Client) anotherTransactionIsNotCommitted(t *testing.T, db *testserver.Postgres) {
	c.eachRoute(t, db, func(t *testing.T, _ *relay, url string) {
		with := c.open(t, url)
		for _, statements := range [][]string{{"ROLLBACK", "BEGIN"}, {"COMMIT", "BEGIN"}, {"COMMIT AND CHAIN"}, {"ROLLBACK AND CHAIN"}} {
			err := with(t.Context(), "x", 1, func(q Query) error {
				for _, s := range statements {
					if _, err := q(s); err != nil {
						return err
					}
				}
				return write("not fenced")(q)
			})
			require.ErrorContains(t, err, "has ended the transaction", statements)
			require.NotErrorIs(t, err, pg.ErrCommitUnknown)
		}
		require.Empty(t, entries(db))
	})
}

func (c Client) aStaleTokenKeepsTheConnection(t *testing.T, db *testserver.Postgres) {
	const name = `it's \ "é" $1 {key} '; --` + "\x00\xff"
	with, pids := c.open(t, db.URL()), []string{}
	session := func(q Query) error {
		pid, err := q("SELECT pg_backend_pid()::text")
		pids = append(pids, pid)
		return err
	}
	require.NoError(t, with(t.Context(), name, 5, session, pg.Strict()))
	require.Equal(t, &fencelock.StaleError{Name: name, Have: 4, Want: 5}, with(t.Context(), name, 4, session))
	require.Equal(t, &fencelock.StaleError{Name: name, Have: 5, Want: 6}, with(t.Context(), name, 5, session, pg.Strict()))
	require.NoError(t, with(t.Context(), name, 5, session))
	require.Equal(t, []string{pids[0], pids[0]}, pids)
	require.Equal(t, []string{`fencelock/it's \\ \"\u00e9\" $1 {key} '; --\x00\xff|5|5`}, db.Strings("SELECT name, claimed, written FROM fencelock_fences"))
}

func (c Client) anIdleTransactionIsReportedAsSuch(t *testing.T, db *testserver.Postgres) {
	const idle = 300 * time.Millisecond
	outstay := func(q Query) error {
		if err := write("undone")(q); err != nil {
			return err
		}
		testlock.Eventually(t, func() bool {
			return len(db.Strings("SELECT pid FROM pg_stat_activity WHERE datname = current_database() AND backend_xid IS NOT NULL")) == 0
		}, "the server ends the transaction")
		return nil
	}
	c.eachRoute(t, db, func(t *testing.T, _ *relay, url string) {
		for what, fn := range map[string]func(Query) error{
			"before COMMIT":      outstay,
			"before a statement": func(q Query) error { return errors.Join(outstay(q), write("late")(q)) },
			"unnoticed":          func(q Query) error { _ = outstay(q); _ = write("late")(q); return nil },
		} {
			err := c.open(t, url)(t.Context(), "x", 1, fn, pg.IdleTimeout(idle))
			require.ErrorContains(t, err, "#a-transaction-loses-its-connection", what)
			require.NotErrorIs(t, err, pg.ErrCommitUnknown, what)
		}
		errOwn := errors.New("the function's own error")
		var returned time.Time
		fail := func(q Query) error { _ = outstay(q); returned = time.Now(); return errOwn }
		err := c.open(t, url)(t.Context(), "x", 1, fail, pg.IdleTimeout(idle))
		if !errors.Is(err, errOwn) && time.Since(returned) >= idle {
			// In a stall, the server also ends the transaction that admits the token again.
			require.ErrorContains(t, err, errOwn.Error())
			require.ErrorContains(t, err, "#a-transaction-loses-its-connection")
			return
		}
		require.Same(t, errOwn, err)
	})

	db.Exec("DO $$ BEGIN EXECUTE format('ALTER DATABASE %I SET idle_in_transaction_session_timeout = 300', current_database()); END $$")
	err := c.open(t, db.URL())(t.Context(), "x", 1, outstay, pg.IdleTimeout(0))
	require.Error(t, err, "the server's own timeout")
	require.NotErrorIs(t, err, pg.ErrCommitUnknown)
	require.Empty(t, entries(db))
}
