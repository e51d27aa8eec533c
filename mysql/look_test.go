package mysql_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/mysql"
)

func TestALookSkipsOnlyLeasesThatArePlainlyHeld(t *testing.T) {
	t.Parallel()
	db := dial(t, database(t).DSN())
	holder, l := open(t, mysql.NewLease, db), open(t, mysql.NewLease, db)
	testlock.SkipsHeld(t, holder, l, "n")
	_, err := db.Exec("UPDATE fencelock_locks SET expires_at = expires_at + 86400000000 WHERE name = 'fencelock/n2'") // the clock was set back
	require.NoError(t, err)
	require.Equal(t, []string{"n2"}, testlock.NotHeld(t, l, "n2", "n3"))
}

// A proxy may send the look to a replica, which has not yet seen a release.
func TestALookDoesNotBelieveAReplica(t *testing.T) {
	t.Parallel()
	s := testserver.StartMySQL(t)
	migrate(t, s)
	db := dial(t, s.DSN())
	l := open(t, mysql.NewLease, db)
	testlock.Acquire(t, open(t, mysql.NewLease, db), "a")
	require.Equal(t, []string{"b"}, testlock.NotHeld(t, l, "a", "b"))
	s.Exec("SET GLOBAL read_only = ON")
	defer s.Exec("SET GLOBAL read_only = OFF")
	require.Equal(t, []string{"a", "b"}, testlock.NotHeld(t, l, "a", "b"))
}
