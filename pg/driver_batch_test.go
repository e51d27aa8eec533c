package pg

import (
	"context"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/sqllease"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

const leasedNames = "SELECT name FROM fencelock_locks WHERE owner IS NOT NULL ORDER BY name"

func requests(keys string) (rs []lease.Request) {
	for key := range strings.FieldsSeq(keys) {
		rs = append(rs, request(key, time.Minute))
	}
	return rs
}

func tryPrefix(t *testing.T, d *leases, rs []lease.Request) []lease.Grant {
	t.Helper()
	gs, err := d.TryPrefix(soon(t), rs)
	require.NoError(t, err)
	return gs
}

// uncommitted runs statement in a transaction that lasts until end is called.
func uncommitted(t *testing.T, server *testserver.Postgres, statement string) (end func()) {
	conn, err := pgx.Connect(soon(t), server.URL())
	require.NoError(t, err)
	end = func() { _ = conn.Close(context.Background()) }
	t.Cleanup(end)
	_, err = conn.Exec(soon(t), "BEGIN; "+statement)
	require.NoError(t, err)
	return end
}

func TestABatchStopsAtARowThatIsNotPlainlyFree(t *testing.T) {
	t.Parallel()
	d, server := driven(t)
	tryPrefix(t, d, requests("b c"))
	const expire = "UPDATE fencelock_locks SET expires_at = now(), queue = '{}', token = 1;"
	for _, change := range []string{"expires_at = now() + '1 h'", "queue = ARRAY[owner]", "token = 9223372036854775806"} {
		server.Exec(expire + "UPDATE fencelock_locks SET " + change + " WHERE name = 'c'")
		require.Len(t, tryPrefix(t, d, requests("a b c d")), 2, change)
	}
	server.Exec(expire)
	uncommitted(t, server, "SELECT FROM fencelock_locks WHERE name = 'c' FOR UPDATE")
	require.Len(t, tryPrefix(t, d, requests("a b c d")), 2)
	require.NotContains(t, server.Strings(leasedNames), "d")
}

func TestABatchGivesUpOnARowThatIsBeingCreated(t *testing.T) {
	t.Parallel()
	d, server := driven(t)
	uncommitted(t, server, "INSERT INTO fencelock_locks (key, name) VALUES (sha256('b'), 'b')")
	_, err := d.TryPrefix(soon(t), requests("a b c"))
	require.True(t, lease.IsDefinite(err), err)
	require.Empty(t, server.Strings(leasedNames))
}

func TestABatchThatArrivesAfterItsUndoTakesNothing(t *testing.T) {
	t.Parallel()
	d, server := driven(t)
	rs := requests("a b c")
	require.NoError(t, d.UndoPrefix(soon(t), rs))
	require.Empty(t, tryPrefix(t, d, rs))
	require.Empty(t, server.Strings(leasedNames))
}

func TestALockedRowKeepsNoOtherLeaseOfItsBatchTaken(t *testing.T) {
	t.Parallel()
	d, server := driven(t)
	for n, keys := range []string{"a b c", "a b c", "b c d", "b c d"} {
		undo := n%2 == 1
		rs, errs, done := requests(keys), make([]error, 3), make(chan struct{})
		gs := tryPrefix(t, d, rs)
		end := uncommitted(t, server, "SELECT FROM fencelock_locks WHERE name = 'b' FOR UPDATE")
		go func() {
			defer close(done)
			if undo {
				errs[0] = d.UndoPrefix(soon(t), rs)
			} else {
				d.ReleaseAll(soon(t), rs, gs, func(i int, err error) { errs[i] = err })
			}
		}()
		blocked(t, server, 1)
		require.Equal(t, []string{"b"}, server.Strings(leasedNames))
		end()
		<-done
		require.Equal(t, make([]error, 3), errs)
		require.Empty(t, server.Strings(leasedNames))
	}
}

func TestABatchOfReleasesLeavesATombstoneForATakeThatMayArrive(t *testing.T) {
	t.Parallel()
	d, server := driven(t)
	rs := requests("a b c")
	gs := tryPrefix(t, d, rs)
	gs[1].State = sqllease.GrantState{MayArrive: true}
	d.ReleaseAll(soon(t), rs, gs, func(_ int, err error) { require.NoError(t, err) })
	require.Equal(t, []string{"b"}, server.Strings("SELECT name FROM fencelock_locks WHERE cancelled <> '{}'"))
}

func TestALeaseThatExpiresDuringAnUnansweredReleaseIsNoLoss(t *testing.T) {
	if testing.Short() {
		t.Skip("waits for a real timeout")
	}
	t.Parallel()
	d, server := driven(t)
	rs, errs := []lease.Request{request("a", 4*time.Second), request("b", 4*time.Second)}, make([]error, 2)
	gs := tryPrefix(t, d, rs)
	gs[1].Since = time.Now().Add(-3 * time.Second)
	server.Exec(`UPDATE fencelock_locks SET owner = gen_random_uuid(), token = token + 1 WHERE name = 'b';
		CREATE FUNCTION hang() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM pg_sleep(5); RETURN NULL; END $$;
		CREATE TRIGGER hang BEFORE INSERT ON fencelock_locks EXECUTE FUNCTION hang()`)
	d.ReleaseAll(soon(t), rs, gs, func(i int, err error) { errs[i] = err })
	require.NoError(t, errs[0])
	require.ErrorIs(t, errs[1], context.DeadlineExceeded)
}

// The batch skips the locked row, and the read still shows our lease, as a standby's would.
func TestABatchReportsALossThatItsReadHasMissed(t *testing.T) {
	t.Parallel()
	d, server := driven(t)
	rs, errs := requests("a b c"), make([]error, 3)
	gs := tryPrefix(t, d, rs)
	conn, err := pgx.Connect(soon(t), server.URL())
	require.NoError(t, err)
	defer conn.Close(t.Context())
	_, err = conn.Exec(soon(t), "BEGIN; UPDATE fencelock_locks SET cancelled = ARRAY[owner], owner = NULL WHERE name = 'b'")
	require.NoError(t, err)
	var releasing sync.WaitGroup
	releasing.Go(func() { d.ReleaseAll(soon(t), rs, gs, func(i int, result error) { errs[i] = result }) })
	blocked(t, server, 1)
	_, err = conn.Exec(soon(t), "COMMIT")
	require.NoError(t, err)
	releasing.Wait()
	require.Equal(t, []error{nil, &fencelock.LostError{Reason: fencelock.Deleted}, nil}, errs)
}

// The trigger stands for later holders, who push our release out of the row before we read it.
func TestALeaseThatABatchHasFreedIsNoLoss(t *testing.T) {
	t.Parallel()
	d, server := driven(t)
	rs := requests("a b c")
	gs := tryPrefix(t, d, rs)
	gs[1].State = sqllease.GrantState{MayArrive: true}
	server.Exec(`CREATE FUNCTION forget() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.released = '{}'; RETURN NEW; END $$;
		CREATE TRIGGER forget BEFORE UPDATE ON fencelock_locks FOR EACH ROW EXECUTE FUNCTION forget()`)
	d.ReleaseAll(soon(t), rs, gs, func(_ int, err error) { require.NoError(t, err) })
}

func TestABatchIsDurableWhateverTheSessionSays(t *testing.T) {
	t.Parallel()
	d, server := driven(t, func(c *pgxpool.Config) { c.ConnConfig.RuntimeParams["synchronous_commit"] = "off" })
	server.Exec("ALTER TABLE fencelock_locks ADD CHECK (current_setting('synchronous_commit') = 'on')")
	require.Len(t, tryPrefix(t, d, requests("a b")), 2)
}

// pausedAtB begins a batch, which a trigger holds back after it has seen that b has no row. The batch
// goes on when b has one.
func pausedAtB(t *testing.T, d *leases, server *testserver.Postgres, rs []lease.Request) <-chan []lease.Grant {
	server.Exec(`CREATE FUNCTION await_b() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
			WHILE NOT EXISTS (SELECT FROM fencelock_locks WHERE name = 'b') LOOP PERFORM pg_sleep(0.05); END LOOP;
			RETURN NEW;
		END $$;
		CREATE TRIGGER await_b BEFORE INSERT ON fencelock_locks FOR EACH ROW
			WHEN (NEW.name = 'b' AND NEW.holder = 'batch') EXECUTE FUNCTION await_b()`)
	granted := make(chan []lease.Grant, 1)
	rs[0].Holder = "batch"
	go func() {
		gs, _ := d.TryPrefix(soon(t), rs)
		granted <- gs
	}()
	testlock.Eventually(t, func() bool {
		return len(server.Strings("SELECT pid FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'PgSleep'")) == 1
	}, "the batch has reached b")
	return granted
}

func TestABatchStopsAtANameThatIsTakenAfterItsSnapshot(t *testing.T) {
	t.Parallel()
	d, server := driven(t)
	granted := pausedAtB(t, d, server, requests("a b c"))
	_, err := d.Try(soon(t), request("b", time.Minute))
	require.NoError(t, err)
	require.Len(t, <-granted, 1)
	require.Equal(t, []string{"a", "b"}, server.Strings(leasedNames))
}

func TestABatchThatIsUndoneAfterItsSnapshotTakesNothing(t *testing.T) {
	t.Parallel()
	d, server := driven(t)
	rs := requests("b c d")
	granted := pausedAtB(t, d, server, rs)
	require.NoError(t, d.UndoPrefix(soon(t), rs))
	require.Empty(t, <-granted)
	require.Empty(t, server.Strings(leasedNames))
}

func TestABatchLocksNoRowAfterAHeldName(t *testing.T) {
	t.Parallel()
	d, server := driven(t)
	tryPrefix(t, d, requests("b"))
	server.Exec("INSERT INTO fencelock_locks (key, name) VALUES (sha256('c'), 'c')")
	require.Len(t, tryPrefix(t, d, requests("a b c")), 1)
	require.Equal(t, []string{"0"}, server.Strings("SELECT xmax::text FROM fencelock_locks WHERE name = 'c'"))
}
