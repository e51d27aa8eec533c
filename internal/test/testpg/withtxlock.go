package testpg

import (
	"cmp"
	"database/sql"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/internal/test/testsql"
	"github.com/fencelock/fencelock/pg"
	"github.com/fencelock/fencelock/pg/pgsql"
)

// RunWithTxLock tests the WithTxLock of a client. It fills in the hooks that all clients share.
// pooler is [Client].Pooler.
func RunWithTxLock(t *testing.T, hooks testsql.TxLocks, pooler string) {
	hooks.Dialect, hooks.IdleTimeout, hooks.Strict = testsql.Postgres, pg.IdleTimeout, pg.Strict()
	hooks.NewDatabase = func(t *testing.T) testsql.Server {
		db := testserver.EmptyPostgres(t)
		createTables(t, db)
		return db
	}
	hooks.NewSessions = func(t *testing.T, url string) fencelock.Breaker {
		pool, err := pgxpool.New(t.Context(), url)
		require.NoError(t, err)
		t.Cleanup(pool.Close)
		l, err := pg.NewAdvisory(pool)
		return testlock.Open(t, l, err)
	}
	testsql.RunWithTxLock(t, hooks)

	x := txLocks{hooks, pooler}
	t.Run("KeepsTheDefaultLevelOfTheDatabase", x.keepsDefaultLevel)
	t.Run("SeveralNamesShareTheWaitInTheServer", x.namesShareTheWait)
	t.Run("KeepsTheUsersLockTimeoutAfterAHeldName", x.heldNameKeepsLockTimeout)
	t.Run("RefusesASuppressedRowOfTheFence", x.refusesASuppressedRow)
	t.Run("NeedsTheGrantOnTheFences", x.needsTheGrantOnTheFences)
	t.Run("PruneNamesTheGrantThatItLacks", x.pruneNamesItsGrant)
	t.Run("PruneKeepsARecordThatIsBeingAdmitted", x.pruneSkipsAnAdmission)
	t.Run("ALaterPruneFindsARecordThatWasLocked", x.laterPruneFindsASkippedRecord)
	t.Run("ReadersOnThreePoolsKeepTheirError", x.readersOnThreePools)
	t.Run("AnExclusiveNameIsNotCommittedFirst", x.anExclusiveNameIsNotCommittedFirst)
	t.Run("WorksBehindPgBouncer", x.behindPgBouncer)
	if !testing.Short() {
		t.Run("WorksBehindPgpool", x.behindPgpool)
		t.Run("WorksAfterAFailover", x.afterFailover)
	}
}

type txLocks struct {
	testsql.TxLocks
	pooler string
}

// expect returns a function that fails the test unless a condition holds in its transaction.
func expect(t *testing.T, condition string) func(testsql.ClientTx) error {
	return func(tx testsql.ClientTx) error {
		holds, err := tx.Int("SELECT (" + condition + ")::int")
		require.NoError(t, err)
		require.Equal(t, 1, holds, condition)
		return nil
	}
}

func (x txLocks) keepsDefaultLevel(t *testing.T) {
	t.Parallel()
	ctx, url := testlock.Long(t), newDatabase(t).URL()
	pool := x.Open(t, url+"&default_transaction_isolation=serializable&lock_timeout=77s", 2)
	unchanged := expect(t, "current_setting('transaction_isolation') = 'serializable' AND current_setting('lock_timeout') = '77s'")
	require.NoError(t, pool.WithTxLock(ctx, "x", unchanged))
	testlock.Cycle(t, pool.NewLease(), "x")
	require.NoError(t, pool.WithTxLock(ctx, "x", unchanged))
	require.NoError(t, pool.WithTxLocks(ctx, []string{"w", "x", "y"}, unchanged))

	testlock.Cycle(t, x.NewSessions(t, url), "x")
	require.ErrorContains(t, pool.WithTxLock(ctx, "x", unchanged), "Isolation", "the snapshot could miss a session's writes")
}

// A trigger delays each name, and notes how long the server would wait for it.
func (x txLocks) namesShareTheWait(t *testing.T) {
	t.Parallel()
	db := newDatabase(t)
	pool := x.Open(t, db.URL(), 2)
	testlock.Cycle(t, pool.NewLease(), "a") // a batch then leaves both names to be locked in turn
	db.Exec("CREATE TABLE limits (name text, wait interval)")
	db.Exec(`CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$ BEGIN
		INSERT INTO limits SELECT NEW.name, current_setting('lock_timeout')::interval FROM pg_sleep(0.01);
		RETURN NEW; END $$`)
	db.Exec("CREATE TRIGGER note BEFORE INSERT ON fencelock_locks FOR EACH ROW EXECUTE FUNCTION note()")
	require.NoError(t, pool.WithTxLocks(testlock.Long(t), []string{"a", "b"}, expect(t, "true")))
	require.Equal(t, []string{"fencelock/b", "fencelock/a"}, db.Strings("SELECT name FROM limits GROUP BY name ORDER BY max(wait), name"))
	require.Empty(t, db.Strings("SELECT name FROM limits WHERE wait = '0'"), "0 means no limit")
}

// A try that fails must not leave our lock_timeout, which the wait would then save as the user's.
func (x txLocks) heldNameKeepsLockTimeout(t *testing.T) {
	t.Parallel()
	ctx, db, result := testlock.Long(t), newDatabase(t), make(chan error, 1)
	pool, holder := x.Open(t, db.URL()+"&lock_timeout=77s", 2), x.Open(t, db.URL(), 2)
	var ms int
	read := func(tx testsql.ClientTx) (err error) {
		ms, err = tx.Int("SELECT setting::int FROM pg_settings WHERE name = 'lock_timeout'")
		return err
	}
	waits := func() bool { return len(db.Strings(testsql.Postgres.Waiters)) > 0 }
	require.NoError(t, holder.WithTxLock(ctx, "b", func(testsql.ClientTx) error {
		go func() { result <- pool.WithTxLocks(ctx, []string{"a", "b", "c"}, read) }()
		testlock.Eventually(t, waits, "the call waits for its second name")
		return nil
	}))
	require.NoError(t, <-result)
	require.Equal(t, 77_000, ms)
}

// excludes takes each path of WithTxLock through a pooler. direct leads to the primary.
func (x txLocks) excludes(t *testing.T, url, direct string) {
	ctx, pool, other := testlock.Long(t), x.Open(t, url+x.pooler, 2), x.Open(t, direct, 2)
	onPrimary := expect(t, "NOT pg_is_in_recovery() AND current_setting('idle_in_transaction_session_timeout') = '10s'")
	require.NoError(t, pool.WithTxLock(ctx, "x", func(tx testsql.ClientTx) error {
		require.ErrorIs(t, other.WithTxLock(ctx, "x", onPrimary, fencelock.Wait(0)), fencelock.ErrHeld)
		require.ErrorIs(t, pool.WithTxLock(ctx, "x", onPrimary, fencelock.Wait(0)), fencelock.ErrHeld)
		return onPrimary(tx)
	}))
	kept := testlock.Cycle(t, other.NewLease(), "x", fencelock.MinHold(time.Second))
	require.NoError(t, pool.WithTxLock(ctx, "x", func(tx testsql.ClientTx) error {
		return cmp.Or(onPrimary(tx), expect(t, "SELECT expires_at <= clock_timestamp() FROM fencelock_locks")(tx))
	}))
	require.ErrorIs(t, other.WithFence(ctx, "x", kept, onPrimary), fencelock.ErrStale)

	names := []string{"w", "x", "y"}
	kept = testlock.Cycle(t, other.NewLease(), "x", fencelock.MinHold(300*time.Millisecond))
	require.NoError(t, pool.WithTxLocks(ctx, names, func(tx testsql.ClientTx) error {
		for _, name := range names {
			require.Equal(t, &fencelock.HeldError{Name: name}, pool.WithTxLocks(ctx, []string{"free", name}, onPrimary, fencelock.Wait(0)))
			require.ErrorIs(t, other.WithTxLock(ctx, name, onPrimary, fencelock.Wait(0)), fencelock.ErrHeld)
		}
		return onPrimary(tx)
	}))
	require.ErrorIs(t, other.WithFence(ctx, "x", kept, onPrimary), fencelock.ErrStale)
	outdates(t, pool, other)
}

func (x txLocks) behindPgBouncer(t *testing.T) {
	t.Parallel()
	db := newDatabase(t)
	x.excludes(t, testserver.PgBouncer(t, db, "default_pool_size=2").URL(), db.URL())
}

func syncedPair(t *testing.T) *testserver.PGPair {
	pair := testserver.PostgresPair(t)
	createTables(t, pair.Primary)
	pair.WaitSynced()
	return pair
}

func (x txLocks) behindPgpool(t *testing.T) {
	t.Parallel()
	pair := syncedPair(t)
	settings := []string{"write_function_list = 'pg_backend_pid'"}
	if x.NeedsPgpoolSetting {
		settings = append(settings, pinReads)
	}
	x.excludes(t, testserver.Pgpool(t, pair, settings...), pair.Primary.URL())
}

func (x txLocks) afterFailover(t *testing.T) {
	t.Parallel()
	pair := syncedPair(t)
	ctx, proxy := testlock.Long(t), testserver.NewProxy(t, pair.Standby.Addr())
	pool, onPrimary := x.Open(t, pair.Primary.Via(proxy.Addr()), 1), expect(t, "NOT pg_is_in_recovery()")
	require.ErrorContains(t, pool.WithTxLock(ctx, "x", onPrimary, fencelock.Wait(0)), "connect to the primary")

	proxy.RetargetNew(pair.Primary.Addr()) // the pool must have dropped its connection to the standby
	former := testlock.Cycle(t, x.Open(t, pair.Primary.URL(), 2).NewLease(), "x", fencelock.MinHold(time.Second))
	pair.WaitSynced()
	require.Error(t, pool.WithTxLock(ctx, "x", func(testsql.ClientTx) error {
		pair.Promote()
		proxy.Retarget(pair.Standby.Addr())
		return nil
	}))
	require.NoError(t, pool.WithTxLock(ctx, "x", onPrimary))
	require.ErrorIs(t, pool.WithFence(ctx, "x", former, onPrimary), fencelock.ErrStale)
}

func (d Driver) txPackage() testsql.SQLPackage[*pgsql.Locker, pgsql.TxToken] {
	return testsql.SQLPackage[*pgsql.Locker, pgsql.TxToken]{
		Driver: d.Name, WithTxLock: pgsql.WithTxLock, WithTxLocks: pgsql.WithTxLocks,
		WithFence: pgsql.WithFence, WithFences: pgsql.WithFences, TxLock: pgsql.TxLock, NewLease: pgsql.NewLease,
		Prune: pgsql.Prune,
	}
}

func (d Driver) withTxLock(t *testing.T) {
	RunWithTxLock(t, testsql.TxLocks{
		Open:               d.txPackage().Open,
		RoundTripsPerName:  1,
		RoundTripsPerFence: 1,
		Direct:             d.Direct,
		RepeatableRead:     pgsql.Isolation(sql.LevelRepeatableRead),
		HangsInSilence:     d.Name == "postgres", // lib/pq
		NeedsPgpoolSetting: true,
	}, d.Pooler)
}
