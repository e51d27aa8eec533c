package testpg

import (
	"bytes"
	"fmt"
	"math"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/pg"
)

// This file tests how WithFence recognises its transaction, and that the function pays nothing
// for that.

func statements(all ...string) func(Query) error {
	return func(q Query) error {
		for _, s := range all {
			if _, err := q(s); err != nil {
				return err
			}
		}
		return nil
	}
}

// Scripts of migrations clean up like this. The transaction goes on, and keeps the row of the fence.
func (c Client) aResetDoesNotEndTheTransaction(t *testing.T, db *testserver.Postgres) {
	c.eachRoute(t, db, func(t *testing.T, _ *relay, url string) {
		with := c.open(t, url)
		for _, idle := range []time.Duration{time.Hour, 0} { // with 0, the check does not travel with COMMIT
			for _, reset := range []string{"RESET ALL", "CLOSE ALL", "SET LOCAL search_path = ''"} {
				entry := fmt.Sprintf("%s, %v, %x", t.Name(), idle, reset)
				insert := "INSERT INTO public.log VALUES ('" + entry + "')"
				err := with(t.Context(), "x", 1, statements("COMMIT AND CHAIN", reset, insert), pg.IdleTimeout(idle))
				require.ErrorContains(t, err, "has ended the transaction", reset)
				require.NotContains(t, entries(db), entry)

				require.NoError(t, with(t.Context(), "x", 1, statements(reset, insert), pg.IdleTimeout(idle)), reset)
				require.Contains(t, entries(db), entry)
			}
		}
	})
}

// The function may reset its settings, and lose its access to the table of the fences.
// The transaction after COMMIT AND CHAIN may use that table in every way.
func (c Client) onlyTheAdmittedTransactionCommits(t *testing.T, db *testserver.Postgres) {
	// Roles belong to the whole server, and every server has this one. It has no privilege here.
	const changeRole = "SET LOCAL ROLE pg_database_owner"
	db.Exec("REVOKE ALL ON SCHEMA public FROM PUBLIC, pg_database_owner; GRANT ALL ON SCHEMA public TO " + user(t, db))
	with, other := c.open(t, db.URL()), c.open(t, db.URL())
	for _, idle := range []time.Duration{time.Hour, 0} {
		for i, then := range [][]string{
			{changeRole},
			{"RESET ALL", "CLOSE ALL"},
			{"RESET ALL", "SET LOCAL search_path = ''", changeRole},
			{"DELETE FROM fencelock_fences WHERE name = 'fencelock/x'", "RESET ALL"},
			{"INSERT INTO fencelock_fences VALUES (uuid_send(gen_random_uuid()), '', 1, 0)", "RESET ALL"},
			{"SELECT name FROM fencelock_fences WHERE name = 'fencelock/x' FOR UPDATE", "RESET ALL"},
			{"SAVEPOINT s", "RESET ALL", "ROLLBACK TO s"},
			{"RESET ALL", "SAVEPOINT s", "ROLLBACK TO s"},
		} {
			entry := fmt.Sprint(idle, " ", i)
			insert := "INSERT INTO log VALUES ('" + entry + "')"
			// The admission of another session must not count.
			require.NoError(t, other(t.Context(), "other", 1, func(Query) error {
				err := with(t.Context(), "x", 1, statements(append([]string{"COMMIT AND CHAIN", insert}, then...)...), pg.IdleTimeout(idle))
				require.ErrorContains(t, err, "has ended the transaction", then)
				return nil
			}, pg.IdleTimeout(0)))
			require.NotContains(t, entries(db), entry)

			require.NoError(t, with(t.Context(), "x", 1, statements(append([]string{insert}, then...)...), pg.IdleTimeout(idle)), then)
			require.Contains(t, entries(db), entry)
		}
	}
}

func user(t *testing.T, db *testserver.Postgres) string {
	config, err := pgx.ParseConfig(db.URL())
	require.NoError(t, err)
	return pgx.Identifier{config.User}.Sanitize()
}

func (c Client) aRestrictedRoleCommits(t *testing.T, _ *testserver.Postgres) {
	db := newDatabase(t) // no later test may inherit this catalog
	if db.Strings("SHOW is_superuser")[0] != "on" {
		t.Skip("only a superuser can change the privileges of the catalog")
	}
	db.Exec(`REVOKE ALL ON ALL TABLES IN SCHEMA pg_catalog FROM PUBLIC;
		REVOKE ALL ON LANGUAGE plpgsql FROM PUBLIC;
		REVOKE ALL ON FUNCTION pg_advisory_xact_lock_shared(bigint), pg_advisory_xact_lock_shared(int, int) FROM PUBLIC;
		REVOKE ALL ON FUNCTION pg_lock_status(), pg_cursor() FROM PUBLIC;
		ALTER TABLE fencelock_fences OWNER TO CURRENT_USER;
		GRANT SELECT, INSERT, UPDATE (claimed, written) ON fencelock_fences TO ` + user(t, db))
	with := c.open(t, db.URL())
	require.NoError(t, with(t.Context(), "x", 1, write("plain")))
	require.NoError(t, with(t.Context(), "x", 2, statements("RESET ALL", "INSERT INTO log VALUES ('reset')"), pg.Strict()))
	require.Equal(t, []string{"plain", "reset"}, entries(db))

	db.Exec("TRUNCATE log")
	for _, idle := range []time.Duration{0, time.Hour} {
		require.NoError(t, with(t.Context(), "x", 2, write(idle.String()), pg.IdleTimeout(idle)))
		err := with(t.Context(), "x", 2, statements("COMMIT AND CHAIN", "INSERT INTO log VALUES ('not fenced')"), pg.IdleTimeout(idle))
		require.ErrorContains(t, err, "has ended the transaction")
		require.NotErrorIs(t, err, pg.ErrCommitUnknown)
	}
	require.Equal(t, []string{"0s", "1h0m0s"}, entries(db))
}

// CREATE INDEX CONCURRENTLY waits for every transaction of the database that has an older snapshot.
func (c Client) anIndexIsBuiltMeanwhile(t *testing.T, db *testserver.Postgres) {
	db.Exec("CREATE TABLE unrelated (n int)")
	require.NoError(t, c.open(t, db.URL())(t.Context(), "x", 1, func(q Query) error {
		if err := write("fenced")(q); err != nil {
			return err
		}
		_, err := db.Try("CREATE INDEX CONCURRENTLY ON unrelated (n)")
		return err
	}, pg.IdleTimeout(0)))
}

// A trigger or a policy can make the server skip the write of the fence without an error.
func (c Client) aSuppressedRowAdmitsNothing(t *testing.T, db *testserver.Postgres) {
	with := c.open(t, db.URL())
	require.NoError(t, with(t.Context(), "old", 1, statements()))
	require.NoError(t, with(t.Context(), "last", math.MaxInt64, statements(), pg.Strict()))
	require.ErrorIs(t, with(t.Context(), "last", math.MaxInt64, statements(), pg.Strict()), fencelock.ErrStale,
		"no greater token exists, but no trigger is to blame")
	db.Exec("CREATE FUNCTION skip() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END'")
	for event, names := range map[string][]string{"INSERT": {"old", "new"}, "UPDATE": {"old"}} {
		db.Exec("CREATE OR REPLACE TRIGGER skip BEFORE " + event + " ON fencelock_fences FOR EACH ROW EXECUTE FUNCTION skip()")
		for _, name := range names {
			for _, opts := range [][]fencelock.Option{nil, {pg.Strict()}, {pg.IdleTimeout(0)}} {
				err := with(t.Context(), name, 2, func(Query) error { panic("called without an admission") }, opts...)
				require.ErrorContains(t, err, "trigger")
				require.NotErrorIs(t, err, fencelock.ErrStale)
			}
		}
	}
}

// A holder is often stale because its process or its network is slow.
func (c Client) aStaleTokenIsNamedAfterASlowRollback(t *testing.T, db *testserver.Postgres) {
	r := newRelay(t, db.Addr())
	with := c.open(t, db.Via(r.addr()))
	require.NoError(t, with(t.Context(), "x", 5, statements()))
	r.reset(func(_ int, request []byte) fault {
		if bytes.Contains(bytes.ToUpper(request), []byte("ROLLBACK")) {
			time.Sleep(1500 * time.Millisecond) // longer than WithFence waits for its last rollback
		}
		return passed
	})
	require.Equal(t, &fencelock.StaleError{Name: "x", Have: 4, Want: 5}, with(t.Context(), "x", 4, write("stale")))
}
