package testpg

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/pg"
)

// This file tests that an error of WithFence's function is as well fenced as its result.

var errAbsent = errors.New("the row is absent")

func absent(Query) error { return errAbsent }

func isRollback(request []byte) bool {
	return bytes.Contains(bytes.ToUpper(request), []byte("ROLLBACK\x00"))
}

// afterRollback is the argument of [relay.reset] that calls gap once, between the first rollback
// and the request that follows it.
func afterRollback(gap func()) func(int, []byte) fault {
	next := 0
	return func(n int, request []byte) fault {
		switch {
		case next == 0 && isRollback(request):
			next = n + 1
		case n == next:
			gap()
		}
		return passed
	}
}

func requireOutdated(t *testing.T, err error, about string) {
	t.Helper()
	require.ErrorContains(t, err, errAbsent.Error(), about)
	for _, misleading := range []error{errAbsent, pg.ErrCommitUnknown, fencelock.ErrStale} {
		require.NotErrorIs(t, err, misleading, about)
	}
}

// The holder with the token 6 finds nothing. Others commit right after its rollback.
func (c Client) othersCommitAfterTheRollback(t *testing.T, db *testserver.Postgres) {
	other := c.open(t, db.URL())
	c.eachRoute(t, db, func(t *testing.T, r *relay, url string) {
		with := c.open(t, url)
		for _, scene := range []struct {
			before, between []fencelock.Token
			stands          bool
		}{
			{stands: true},
			{before: []fencelock.Token{5}, stands: true},
			{between: []fencelock.Token{5}},
			{before: []fencelock.Token{5}, between: []fencelock.Token{5}},
			{before: []fencelock.Token{4}, between: []fencelock.Token{5, 6}}, // 6 hides the commit of 5
			{before: []fencelock.Token{6}, between: []fencelock.Token{6}, stands: true},
			{before: []fencelock.Token{5}, between: []fencelock.Token{7}, stands: true},
		} {
			name := fmt.Sprint(t.Name(), scene)
			commit := func(tokens []fencelock.Token) {
				for _, token := range tokens {
					assert.NoError(t, other(t.Context(), name, token, statements()), name)
				}
			}
			commit(scene.before)
			r.reset(afterRollback(func() { commit(scene.between) }))
			err := with(t.Context(), name, 6, absent)
			r.reset(nil)
			if scene.stands {
				require.Same(t, errAbsent, err, name)
			} else {
				requireOutdated(t, err, name)
			}
			require.ErrorIs(t, other(t.Context(), name, 5, write("late")), fencelock.ErrStale, name)
		}
	})
}

// The decoder of an empty column returns io.EOF, and so does a client whose connection has ended.
func (c Client) anErrorLikeADisconnectIsFenced(t *testing.T, db *testserver.Postgres) {
	with := c.open(t, db.URL())
	require.Same(t, io.EOF, with(t.Context(), "x", 6, func(Query) error { return io.EOF }))
	require.ErrorIs(t, with(t.Context(), "x", 5, write("late")), fencelock.ErrStale)
}

// eachRequestAfterAnErrorFails is a part of EachRequestFailsInTurn. Whichever request fails, the
// caller gets the function's error only if the previous holder is shut out.
func eachRequestAfterAnErrorFails(t *testing.T, r *relay, with, sound WithFence) {
	for _, f := range []fault{lostRequest, lostReply, refused} {
		quoted := 0
		for n, reached := 1, true; reached; n++ {
			name := fmt.Sprintf("%s, an error, %s %d", t.Name(), f, n)
			require.NoError(t, with(t.Context(), name, 5, statements()), name)
			calls := 0
			r.reset(only(n, f))
			err := with(t.Context(), name, 6, func(Query) error { calls++; return errAbsent }, pg.Strict())
			reached = n <= len(r.reset(nil))

			require.LessOrEqual(t, calls, 1, name)
			switch {
			case errors.Is(err, errAbsent):
				require.ErrorIs(t, sound(t.Context(), name, 5, write("late")), fencelock.ErrStale, name)
			case calls == 1:
				requireOutdated(t, err, name)
				quoted++
			}
			require.Error(t, err, name)
			require.True(t, reached || errors.Is(err, errAbsent), "%s: %v", name, err)
			require.NoError(t, sound(t.Context(), name, 6, statements(), pg.Strict()), "%s: the token may still write", name)
		}
		require.NotZero(t, quoted, f)
	}
}

func (c Client) anErrorSurvivesACrash(t *testing.T, _ *testserver.Postgres) {
	skipIfShort(t)
	db := testserver.StartPostgres(t, "synchronous_commit=on", "wal_writer_delay=10s")
	createTables(t, db)
	require.Same(t, errAbsent, c.open(t, db.URL())(t.Context(), "x", 6, absent))
	db.Kill()
	db.Restart()
	require.ErrorIs(t, c.open(t, db.URL())(t.Context(), "x", 5, write("late")), fencelock.ErrStale)

	// The server crashes before the rollback, and the previous holder is the first to come back.
	require.NoError(t, c.open(t, db.URL())(t.Context(), "y", 5, statements()))
	requireOutdated(t, c.open(t, db.URL())(t.Context(), "y", 6, func(Query) error {
		db.Kill()
		db.Restart()
		require.NoError(t, c.open(t, db.URL())(t.Context(), "y", 5, write("in between")))
		return errAbsent
	}), "a crash in the function")
}

func (c Client) anErrorSurvivesAFailover(t *testing.T, _ *testserver.Postgres) {
	skipIfShort(t)
	pair := testserver.PostgresPair(t, "synchronous_commit=on")
	createTables(t, pair.Primary)
	pair.Primary.Exec("ALTER SYSTEM SET synchronous_standby_names = '*'")
	pair.Primary.Exec("SELECT pg_reload_conf()")
	awaitRow(t, pair.Primary, "SELECT pid FROM pg_stat_replication WHERE sync_state = 'sync'")
	with := c.open(t, pair.Primary.URL())
	require.Same(t, errAbsent, with(t.Context(), "x", 6, absent))

	pair.Link.Cut()
	result := make(chan error, 1)
	go func() { result <- with(t.Context(), "y", 6, absent) }()
	awaitRow(t, pair.Primary, "SELECT pid FROM pg_stat_activity WHERE wait_event = 'SyncRep'")
	pair.Primary.Kill()
	requireOutdated(t, <-result, "the standby has not got this admission")

	pair.Promote()
	require.ErrorIs(t, c.open(t, pair.Standby.URL())(t.Context(), "x", 5, write("late")), fencelock.ErrStale)
}

func awaitRow(t *testing.T, db *testserver.Postgres, query string) {
	t.Helper()
	testlock.Eventually(t, func() bool { return len(db.Strings(query)) > 0 }, query)
}
