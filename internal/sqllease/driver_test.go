package sqllease

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/option"
)

// openTable is the part that all tables of these tests have in common.
type openTable struct{ Table }

func (openTable) IsClosed(error) bool { return false }

// repeating is a Table whose connection breaks during each Take, so that the statement is repeated.
type repeating struct {
	openTable
	granted   bool
	row       Row
	readErr   error
	renewErr  error
	cancelled []string
	cancelErr error
}

func (t *repeating) Take(context.Context, Attempt) (lease.Grant, bool, error) {
	return lease.Grant{State: GrantState{MayArrive: true}}, t.granted, nil
}
func (t *repeating) Read(context.Context, []Attempt) ([]Row, error) { return []Row{t.row}, t.readErr }
func (t *repeating) Release(context.Context, Attempt) (bool, error) { return true, nil }
func (t *repeating) RenewOne(context.Context, Attempt) (time.Time, error) {
	return time.Now(), t.renewErr
}
func (t *repeating) MaxToken() int64 { return 1<<63 - 1 }

func (t *repeating) Cancel(_ context.Context, a Attempt) error {
	t.cancelled = append(t.cancelled, a.Attempt)
	return t.cancelErr
}

// If a statement was repeated, its first copy may arrive when the attempt is over. It must not take the lock then.
func TestAnAttemptThatMayArriveLaterIsCancelled(t *testing.T) {
	r := lease.Request{Key: "k", Attempt: nobody, TTL: time.Minute}
	for what, table := range map[string]*repeating{
		"refused":                    {row: Row{Exists: true, Owner: "other", Left: time.Minute, TTL: time.Minute}},
		"granted":                    {granted: true},
		"granted by an earlier copy": {row: Row{Exists: true, Owner: nobody, Left: time.Minute, TTL: time.Minute}},
	} {
		d := New(table, nil, option.Set{})
		g, err := d.Try(t.Context(), r)
		if what == "refused" {
			require.ErrorIs(t, err, fencelock.ErrHeld)
		} else {
			require.NoError(t, err, what)
			require.Empty(t, table.cancelled, what)
			require.NoError(t, d.Release(t.Context(), r, g), what)
		}
		require.Equal(t, []string{nobody}, table.cancelled, what)
	}
}

// The same if the attempt ends with an error that left nothing on the server. If the clean-up fails, the engine has to do it.
func TestAnErrorAfterARepeatedStatementIsNotDefinite(t *testing.T) {
	table := &repeating{readErr: lease.Definite(errors.New("refused"))}
	_, err := New(table, nil, option.Set{}).Try(t.Context(), lease.Request{Key: "k", Attempt: nobody, TTL: time.Minute})
	require.ErrorContains(t, err, "refused")
	require.Equal(t, []string{nobody}, table.cancelled)
	for _, readErr := range []error{nil, lease.Definite(errors.New("refused"))} {
		table = &repeating{row: Row{Exists: true, Owner: "other", Left: time.Minute, TTL: time.Minute}, readErr: readErr, cancelErr: lease.Definite(errors.New("no"))}
		_, err = New(table, nil, option.Set{}).Try(t.Context(), lease.Request{Key: "k", Attempt: nobody, TTL: time.Minute})
		require.Error(t, err)
		require.False(t, lease.IsDefinite(err), err)
	}
}

// The row may show a grant whose commit was never acknowledged, and that a failover would lose.
func TestAGrantThatIsOnlyReadDoesNotCount(t *testing.T) {
	for _, renewErr := range []error{ErrNotRenewed, errors.New("no reply"), lease.Definite(errors.New("refused"))} {
		table := &repeating{row: Row{Exists: true, Owner: nobody, Left: time.Minute, TTL: time.Minute}, renewErr: renewErr}
		_, err := New(table, nil, option.Set{}).Try(t.Context(), lease.Request{Key: "k", Attempt: nobody, TTL: time.Minute})
		require.Error(t, err)
		require.True(t, !lease.IsDefinite(err) || len(table.cancelled) == 1, "the lease is removed after %v", err)
	}
}

// late is a node of a cluster that does not know about a lease until somebody has asked a few times.
type late struct {
	openTable
	asked int
	row   Row
}

func (n *late) Release(context.Context, Attempt) (bool, error) {
	n.asked++
	return n.asked > 3, nil
}

func (n *late) Renew(_ context.Context, _ []Attempt, _ []lease.Grant, errs []error) {
	errs[0] = ErrNotRenewed
}
func (n *late) Read(context.Context, []Attempt) ([]Row, error) { return []Row{n.row}, nil }

// A node of a Galera cluster may not have applied the grant when we renew or release the lease there. That is no loss.
func TestAServerMayNotKnowTheLeaseYet(t *testing.T) {
	r, g := lease.Request{Key: "k", Attempt: nobody, TTL: time.Minute}, lease.Grant{First: 11, Last: 20}
	for what, row := range map[string]Row{
		"a new name":           {},
		"free":                 {Exists: true, Counter: 10, Left: -time.Second},
		"an earlier lease":     {Exists: true, Counter: 10, Owner: "other", Left: time.Second},
		"an earlier one ended": {Exists: true, Counter: 10, Owner: "other", Left: -time.Second},
	} {
		d := New(&late{row: row}, nil, option.Set{})
		require.NoError(t, d.Release(t.Context(), r, g), what)
		if row.Exists {
			errs := []error{nil}
			d.Renew(t.Context(), []lease.Request{r}, []lease.Grant{g}, errs)
			require.Error(t, errs[0], what)
			require.NotErrorIs(t, errs[0], fencelock.ErrLost, what)
		}
	}
	taken := New(&late{row: Row{Exists: true, Counter: 21, Owner: "other", Left: time.Second}}, nil, option.Set{})
	require.ErrorIs(t, taken.Release(t.Context(), r, g), fencelock.ErrLost)
}

func TestAReleaseThatLeavesTheLeaseInPlaceIsNeitherASuccessNorALoss(t *testing.T) {
	r, g := lease.Request{Key: "k", Attempt: nobody, TTL: time.Minute}, lease.Grant{First: 11, Last: 20}
	ours := Row{Exists: true, Counter: 20, Owner: nobody, Left: time.Minute}
	err := New(&late{row: ours}, nil, option.Set{}).Release(t.Context(), r, g)
	require.ErrorIs(t, err, errContradiction)
}

// deleted is a table whose only row somebody has deleted. Cancel creates it again.
type deleted struct {
	openTable
	row Row
}

func (d *deleted) Release(context.Context, Attempt) (bool, error) { return false, nil }
func (d *deleted) Read(context.Context, []Attempt) ([]Row, error) { return []Row{d.row}, nil }
func (d *deleted) Cancel(context.Context, Attempt) error {
	d.row = Row{Exists: true, Cancelled: true}
	return nil
}
func (d *deleted) Renew(_ context.Context, _ []Attempt, _ []lease.Grant, errs []error) {
	errs[0] = ErrNotRenewed
}

// The row may also be missing because a node of a cluster has not received it yet. Then Cancel must free the lock.
func TestADeletedRowIsALoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, g, table := lease.Request{Key: "k", Attempt: nobody, TTL: time.Minute}, lease.Grant{First: 11, Last: 20}, &deleted{}
		d := New(table, nil, option.Set{})
		for range 2 { // the reply to the first release may get lost
			var lost *fencelock.LostError
			require.ErrorAs(t, d.Release(t.Context(), r, g), &lost)
			require.Equal(t, fencelock.Deleted, lost.Reason)
			require.True(t, table.row.Cancelled)
		}
		for _, table.row = range []Row{{}, {Exists: true, Cancelled: true}} {
			errs := []error{nil}
			d.Renew(t.Context(), []lease.Request{r}, []lease.Grant{g}, errs)
			require.ErrorIs(t, errs[0], fencelock.ErrLost)
		}
	})
}

// lockedRows is a table in which others have locked all rows. The key says how long, or that the server refuses the renewal.
type lockedRows struct{ Table }

func (lockedRows) Renew(_ context.Context, _ []Attempt, _ []lease.Grant, errs []error) {
	for i := range errs {
		errs[i] = ErrNotRenewed
	}
}

func (lockedRows) Read(_ context.Context, as []Attempt) ([]Row, error) {
	rows := make([]Row, len(as))
	for i, a := range as {
		rows[i] = Row{Exists: true, Owner: a.Attempt, Left: time.Minute}
	}
	return rows, nil
}

func (lockedRows) RenewOne(ctx context.Context, a Attempt) (time.Time, error) {
	sent := time.Now()
	switch a.Key {
	case "long":
		<-ctx.Done()
	case "short":
		time.Sleep(100 * time.Millisecond)
	case "refused":
		return sent, errors.New("permission denied")
	}
	return sent, ctx.Err()
}

// A long transaction that has locked one row must not use up the time of the others.
func TestRenewalsOfLockedRowsShareTheTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var rs []lease.Request
		for _, key := range []string{"long", "short", "refused", "long", "short"} {
			rs = append(rs, lease.Request{Key: key, Attempt: nobody, TTL: time.Minute})
		}
		for range 20 { // their order is random
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
			gs, errs, start := make([]lease.Grant, len(rs)), make([]error, len(rs)), time.Now()
			New(lockedRows{}, nil, option.Set{}).Renew(ctx, rs, gs, errs)
			cancel()
			require.LessOrEqual(t, time.Since(start), 5*time.Second)
			for i, r := range rs {
				switch r.Key {
				case "long":
					require.ErrorIs(t, errs[i], errRowLocked)
					require.ErrorIs(t, errs[i], context.DeadlineExceeded)
				case "short":
					require.NoError(t, errs[i])
					require.False(t, gs[i].Since.Before(start))
					require.Equal(t, time.Minute, gs[i].TTL)
				case "refused":
					require.EqualError(t, errs[i], "permission denied")
				}
			}
		}
	})
}
