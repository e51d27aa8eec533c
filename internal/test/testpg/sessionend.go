package testpg

import (
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/pg"
)

// coldAndWarm calls test with a new connection, and with one on which a client may have prepared
// its statements.
func (c Client) coldAndWarm(t *testing.T, db *testserver.Postgres, test func(WithFence)) {
	for _, calls := range []int{0, 2} {
		with := c.open(t, db.URL())
		for range calls {
			require.NoError(t, with(t.Context(), "x", 1, func(Query) error { return nil }))
		}
		test(with)
		db.Exec("DELETE FROM log")
	}
}

// The server delivers a notification right after the commit. If it cannot convert that notification
// to the client's encoding, it ends the session with the SQLSTATE of an ordinary data error.
func (c Client) aFatalErrorAfterTheCommitIsNoRollback(t *testing.T, db *testserver.Postgres) {
	db.Exec(`CREATE FUNCTION announce() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
			LISTEN prices;
			NOTIFY prices, '€';
			SET client_encoding = 'LATIN1';
			RETURN NULL;
		END $$;
		CREATE CONSTRAINT TRIGGER announce AFTER INSERT ON log DEFERRABLE INITIALLY DEFERRED
			FOR EACH ROW EXECUTE FUNCTION announce()`)
	c.coldAndWarm(t, db, func(with WithFence) {
		err := with(t.Context(), "x", 1, write("stored"))
		require.Equal(t, []string{"stored"}, entries(db))
		require.ErrorIs(t, err, pg.ErrCommitUnknown)
	})
}

func (c Client) anEarlyTransactionTimeoutIsARollback(t *testing.T, db *testserver.Postgres) {
	if len(db.Strings("SELECT name FROM pg_settings WHERE name = 'transaction_timeout'")) == 0 {
		t.Skip("needs PostgreSQL 17, which make other-pg provides")
	}
	c.coldAndWarm(t, db, func(with WithFence) {
		err := with(t.Context(), "x", 1, func(q Query) error {
			pid, err := q("SELECT pg_backend_pid()::text")
			require.NoError(t, errors.Join(err, write("undone")(q)))
			_, err = q("SET LOCAL transaction_timeout = '200ms'")
			testlock.Eventually(t, func() bool {
				return len(db.Strings("SELECT pid FROM pg_stat_activity WHERE pid = "+pid)) == 0
			}, "the server ends the session")
			return err
		})
		require.Error(t, err)
		require.NotErrorIs(t, err, pg.ErrCommitUnknown)
		require.Empty(t, entries(db))
	})
}
