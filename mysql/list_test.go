package mysql_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/mysql"
)

func listed(t *testing.T, l *mysql.Locker, prefix string) (entries []fencelock.Entry) {
	t.Helper()
	for e, err := range l.List(long(t), prefix) {
		require.NoError(t, err)
		entries = append(entries, e)
	}
	return entries
}

func TestListSaysWhatStatusSays(t *testing.T) {
	t.Parallel()
	s := database(t)
	db := dial(t, s.DSN())
	l := open(t, mysql.NewLease, db, fencelock.Holder("web-3 ☕"))
	lock := acquire(t, l, "n")
	acquire(t, open(t, mysql.NewAdvisory, db), t.Name()) // has a row, too
	status := func() fencelock.Status {
		got, err := l.Status(long(t), "n")
		require.NoError(t, err)
		return got
	}
	next := testlock.Want(t, func() int { return status().Waiters }, open(t, mysql.NewLease, db), "n")

	entries, want := listed(t, l, ""), status()
	require.Len(t, entries, 1)
	require.InDelta(t, want.For, entries[0].For, float64(20*time.Second))
	want.For = entries[0].For
	require.Equal(t, fencelock.Entry{Name: "n", Status: want}, entries[0])
	release(t, lock)
	release(t, testlock.Receive(t, next))
}

func TestListWorksWithABinaryCollation(t *testing.T) {
	t.Parallel()
	l := open(t, mysql.NewLease, dial(t, database(t).DSN(), params("collation=binary")))
	acquire(t, l, "n", fencelock.TTL(time.Hour))
	entries := listed(t, l, "")
	require.Len(t, entries, 1)
	require.Equal(t, "n", entries[0].Name)
	require.False(t, entries[0].Shortened)
}

func TestListPagesThroughTheTable(t *testing.T) {
	t.Parallel()
	s := database(t)
	s.Exec("CREATE TABLE digits (d INT)")
	s.Exec("INSERT INTO digits VALUES (0), (1), (2), (3), (4), (5), (6), (7), (8), (9)")
	// Of 3,000 names, those below 2500 are held, and the others have expired.
	s.Exec("INSERT INTO fencelock_locks (lock_key, name, lease_token, owner, expires_at)" +
		" SELECT UNHEX(SHA2(name, 256)), name, 1, 'a', " + now + " + IF(name < 'fencelock/2500', 3600000000, -1)" +
		" FROM (SELECT CONCAT('fencelock/', a.d, b.d, c.d, e.d) AS name FROM digits a, digits b, digits c, digits e WHERE a.d < 3) AS made")
	db, sp := spyOn(t, s.DSN())
	l := open(t, mysql.NewLease, db)
	pages := 0
	sp.set(func(_ *spyConn, text string, send func() error) error {
		if strings.Contains(text, "CAST(name") {
			pages++
		}
		return send()
	})
	names := map[string]bool{}
	for e, err := range l.List(long(t), "") {
		require.NoError(t, err)
		require.Zero(t, db.Stats().InUse, "the body of the loop may need the connection")
		require.False(t, names[e.Name] || e.Shortened, e)
		names[e.Name] = true
	}
	require.Equal(t, 2500, len(names))
	require.Equal(t, 4, pages, "three full ones and the rest")
	require.Len(t, listed(t, l, fmt.Sprint(24)), 100)
}

func TestSessionLocksSayWhatToUseInsteadOfList(t *testing.T) {
	t.Parallel()
	for _, create := range sessionMethods {
		var last error
		for _, last = range open(t, create, dial(t, database(t).DSN())).List(long(t), "") {
			require.ErrorContains(t, last, "NewLease")
		}
		require.ErrorIs(t, last, errors.ErrUnsupported)
	}
}

// A row that is left out would look like a lock that nobody holds.
func TestListFailsAtARowThatItCannotRead(t *testing.T) {
	t.Parallel()
	s := database(t)
	l := open(t, mysql.NewLease, dial(t, s.DSN()))
	acquire(t, l, "n", fencelock.TTL(time.Hour))
	s.Exec("ALTER TABLE fencelock_locks MODIFY ttl BIGINT NULL")
	s.Exec("UPDATE fencelock_locks SET ttl = NULL")
	defer s.Exec("UPDATE fencelock_locks SET ttl = 0") // for the release
	var last error
	for _, last = range l.List(long(t), "") {
		require.ErrorContains(t, last, "NULL")
	}
	require.Error(t, last)
}
