package pg

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/lease"
)

func twoConnections(c *pgxpool.Config) { c.MaxConns = 2 }

// watchedContext tells when its call first waits, for a connection or for its turn.
type watchedContext struct {
	context.Context //nolint:containedctx // it is a Context itself
	waits           func()
}

func (c watchedContext) Done() <-chan struct{} {
	c.waits()
	return c.Context.Done()
}

// inOneGroup starts n calls while the pool of two is exhausted. The first two get the slots, and
// one of them takes all later calls along. wait returns when all have ended.
func inOneGroup(t *testing.T, d *leases, n int, call func(ctx context.Context, i int)) (wait func()) {
	first, err := d.db.pool.Acquire(soon(t))
	require.NoError(t, err)
	other, err := d.db.pool.Acquire(soon(t))
	require.NoError(t, err)
	releaseOther := sync.OnceFunc(other.Release)
	var calls sync.WaitGroup
	for i := range n {
		waits := make(chan struct{})
		ctx := watchedContext{soon(t), sync.OnceFunc(func() { close(waits) })}
		calls.Go(func() {
			defer ctx.waits()
			call(ctx, i)
			releaseOther() // earlier, a second statement could make the group give up on a lock
		})
		<-waits
	}
	first.Release()
	return calls.Wait
}

type tryResult struct {
	lease.Grant
	err error
}

// tryInGroup tries rs in one group, behind two other attempts that take the slots. Each result
// arrives on its channel.
func tryInGroup(t *testing.T, d *leases, rs ...lease.Request) []chan tryResult {
	var results []chan tryResult
	rs = append([]lease.Request{filler(), filler()}, rs...)
	for range rs {
		results = append(results, make(chan tryResult, 1))
	}
	t.Cleanup(inOneGroup(t, d, len(rs), func(ctx context.Context, i int) {
		g, err := d.Try(ctx, rs[i])
		results[i] <- tryResult{g, err}
	}))
	require.NoError(t, (<-results[0]).err)
	require.NoError(t, (<-results[1]).err)
	return results[2:]
}

func filler() lease.Request {
	r := request("", time.Hour)
	r.Key = "filler " + r.Attempt
	return r
}

// changedInGroups lists the names whose row has last changed together with that of a filler.
const changedInGroups = `SELECT name FROM fencelock_locks WHERE name NOT LIKE 'filler%'
	AND xmin::text IN (SELECT xmin::text FROM fencelock_locks WHERE name LIKE 'filler%') ORDER BY name`

func TestEachMemberOfAGroupKeepsItsOwnSettings(t *testing.T) {
	t.Parallel()
	d, server := driven(t, twoConnections)
	rs := requests("a b c")
	tryPrefix(t, d, requests("a b c"))
	server.Exec("UPDATE fencelock_locks SET owner = NULL, token = 1")
	for i, holder := range []string{"", "NULL", `{"é",\} '`} {
		rs[i].TTL, rs[i].Tokens, rs[i].Holder = time.Duration(i+1)*time.Hour, 1+10*i, holder
	}
	for i, result := range tryInGroup(t, d, rs...) {
		r, g := rs[i], <-result
		require.NoError(t, g.err)
		require.Equal(t, r.TTL, g.TTL)
		require.EqualValues(t, r.Tokens, g.Last-g.First+1)
		const row = `SELECT concat_ws(' ', lease_token, token, ttl, round(extract(epoch FROM expires_at - now()) / 3600), holder)
			FROM fencelock_locks WHERE name = $1`
		want := fmt.Sprintf("%d %d %d %d %s", g.First, g.Last, r.TTL.Microseconds(), i+1, r.Holder)
		require.Equal(t, []string{want}, server.Strings(row, r.Key))
	}
	require.Equal(t, []string{"a", "b", "c"}, server.Strings(changedInGroups))
}

func TestTheTTLOfAGroupCountsFromTheSending(t *testing.T) {
	t.Parallel()
	d, server := driven(t, twoConnections)
	server.Exec(`CREATE FUNCTION slowly() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
			PERFORM pg_sleep(0.2);
			RETURN NEW;
		END $$;
		CREATE TRIGGER slowly AFTER INSERT ON fencelock_locks FOR EACH ROW EXECUTE FUNCTION slowly()`)
	g := <-tryInGroup(t, d, request("a", time.Hour))[0]
	require.NoError(t, g.err)
	require.Greater(t, time.Since(g.Since), 400*time.Millisecond)
	require.Equal(t, []string{"a"}, server.Strings(changedInGroups))
}

func TestAGroupServesTheOthersBesideNamesThatItMustSkip(t *testing.T) {
	t.Parallel()
	d, server := driven(t, twoConnections)
	tryPrefix(t, d, requests("held locked reserved"))
	server.Exec(`UPDATE fencelock_locks SET owner = NULL WHERE name = 'locked';
		UPDATE fencelock_locks SET expires_at = now() - interval '1 min', queue = ARRAY[owner] WHERE name = 'reserved'`)
	unlock := uncommitted(t, server, "SELECT FROM fencelock_locks WHERE name = 'locked' FOR UPDATE")
	rs := requests("free held reserved twice twice undone locked")
	require.NoError(t, d.Undo(soon(t), rs[5]))
	results := tryInGroup(t, d, rs...)
	for i, want := range []error{nil, fencelock.ErrHeld, nil, nil, fencelock.ErrHeld, fencelock.ErrLost} {
		require.ErrorIs(t, (<-results[i]).err, want, rs[i].Key)
	}
	require.Equal(t, []string{"free", "twice"}, server.Strings(changedInGroups))
	unlock()
	require.NoError(t, (<-results[6]).err, "a locked row is not a held lock")
}

func TestAGroupGivesUpOnARowThatIsBeingCreated(t *testing.T) {
	t.Parallel()
	d, server := driven(t, twoConnections)
	rollBack := uncommitted(t, server, "INSERT INTO fencelock_locks (key, name) VALUES (sha256('b'), 'b')")
	results := tryInGroup(t, d, requests("a b c")...)
	require.NoError(t, (<-results[0]).err)
	require.NoError(t, (<-results[2]).err)
	rollBack()
	require.NoError(t, (<-results[1]).err)
}

func TestAnAttemptWithMinTokenOrFromTheQueueGoesAlone(t *testing.T) {
	t.Parallel()
	d, server := driven(t, twoConnections)
	rs := requests("min plain queued")
	rs[0].Min = fencelock.Token(time.Now().Add(time.Hour).UnixMicro())
	rs[2].Refused = func(time.Duration) {}
	for i, result := range tryInGroup(t, d, rs...) {
		g := <-result
		require.NoError(t, g.err)
		require.Greater(t, g.First, rs[i].Min)
	}
	require.Equal(t, []string{"plain"}, server.Strings(changedInGroups))
}

func TestAPoolWithAHookSharesNoStatement(t *testing.T) {
	t.Parallel()
	d, server := driven(t, twoConnections, func(c *pgxpool.Config) {
		c.PrepareConn = func(context.Context, *pgx.Conn) (bool, error) { return true, nil }
	})
	for _, result := range tryInGroup(t, d, requests("a b c")...) {
		require.NoError(t, (<-result).err)
	}
	require.Empty(t, server.Strings(changedInGroups))
}

func TestAGroupReleasesOnlyTheLeasesOfItsMembers(t *testing.T) {
	t.Parallel()
	d, server := driven(t, twoConnections)
	rs := append([]lease.Request{filler(), filler()}, requests("ours ours later later taken")...)
	want := []error{nil, nil, nil, fencelock.ErrLost, fencelock.ErrLost, nil, fencelock.ErrLost}
	tryPrefix(t, d, []lease.Request{rs[0], rs[1], rs[2], rs[5], request("taken", time.Hour)})
	inOneGroup(t, d, len(rs), func(ctx context.Context, i int) {
		assert.ErrorIs(t, d.Release(ctx, rs[i], lease.Grant{}), want[i], rs[i].Key)
	})()
	require.Equal(t, []string{"taken"}, server.Strings(leasedNames))
	require.Equal(t, []string{"ours"}, server.Strings(changedInGroups))
}

func TestAGroupOfCleanUpsLeavesALockedRowToItsSingleStatement(t *testing.T) {
	t.Parallel()
	d, server := driven(t, twoConnections)
	rs := append([]lease.Request{filler(), filler()}, requests("granted locked")...)
	tryPrefix(t, d, rs[2:])
	rs = append(rs, request("new", time.Hour))
	unlock := uncommitted(t, server, "SELECT FROM fencelock_locks WHERE name = 'locked' FOR UPDATE")
	wait := inOneGroup(t, d, len(rs), func(ctx context.Context, i int) { assert.NoError(t, d.Undo(ctx, rs[i])) })
	require.Eventually(t, func() bool { return len(server.Strings(changedInGroups)) == 2 }, 20*time.Second, 25*time.Millisecond)
	unlock()
	wait()
	require.Empty(t, server.Strings(leasedNames))
	for _, result := range tryInGroup(t, d, rs[2:]...) {
		require.ErrorIs(t, (<-result).err, fencelock.ErrLost, "a late copy")
	}
}

func TestAGroupOfReleasesWithMinHoldLeavesALockedRowToItsSingleStatement(t *testing.T) {
	t.Parallel()
	d, server := driven(t, twoConnections)
	rs := append([]lease.Request{filler(), filler()}, requests("granted locked")...)
	gs := tryPrefix(t, d, rs)
	unlock := uncommitted(t, server, "SELECT FROM fencelock_locks WHERE name = 'locked' FOR UPDATE")
	const kept = `SELECT name FROM fencelock_locks
		WHERE name NOT LIKE 'filler%' AND expires_at > now() + '2 h' ORDER BY name`
	wait := inOneGroup(t, d, len(rs), func(ctx context.Context, i int) {
		assert.NoError(t, d.Keep(ctx, rs[i], gs[i], 3*time.Hour))
	})
	require.Eventually(t, func() bool { return len(server.Strings(kept)) == 1 },
		20*time.Second, 25*time.Millisecond)
	unlock()
	wait()
	require.Equal(t, []string{"granted", "locked"}, server.Strings(kept))
	require.Equal(t, []string{"granted"}, server.Strings(changedInGroups))
}

func TestADurableCleanUpGoesAlone(t *testing.T) {
	t.Parallel()
	d, server := driven(t, twoConnections)
	rs := append([]lease.Request{filler(), filler()}, requests("lazy durable")...)
	inOneGroup(t, d, len(rs), func(ctx context.Context, i int) {
		a := attemptOf(rs[i])
		a.Durable = a.Key == "durable"
		assert.NoError(t, d.Table().Cancel(ctx, a))
	})()
	require.Equal(t, []string{"lazy"}, server.Strings(changedInGroups))
}
