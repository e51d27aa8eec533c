package pg_test

import (
	"context"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

func TestALookSkipsOnlyLeasesThatArePlainlyHeld(t *testing.T) {
	t.Parallel()
	s := database(t)
	holder, l := open(t, connect(t, s.URL())), open(t, connect(t, s.URL()))
	testlock.SkipsHeld(t, holder, l, "n")
	s.Exec("UPDATE fencelock_locks SET expires_at = now() + interval '1 day' WHERE name = 'fencelock/n2'") // the clock was set back
	s.Exec("UPDATE fencelock_locks SET expires_at = now() WHERE name = 'fencelock/n3'")
	simple := open(t, connect(t, s.URL(), execMode(pgx.QueryExecModeSimpleProtocol)))
	require.Equal(t, []string{"n2", "n3"}, testlock.NotHeld(t, simple, "n2", "n3", "n4"))

	readOnly := open(t, connect(t, s.URL(), param("default_transaction_read_only", "on")))
	require.Equal(t, []string{"n4", "n5"}, testlock.NotHeld(t, readOnly, "n4", "n5"), "it may be a former primary")
}

// With a hook in the pool, each lease has a scope, under which the Locker remembers its release.
func TestALookBehindAHookShowsAReleaseThatAFailoverHasLost(t *testing.T) {
	t.Parallel()
	pair := testserver.PostgresPair(t)
	migrate(t, pair.Primary)
	makeSynchronous(t, pair)
	p := testserver.NewProxy(t, pair.Primary.Addr())
	l := open(t, connect(t, pair.Primary.Via(p.Addr()), func(c *pgxpool.Config) {
		c.PrepareConn = func(context.Context, *pgx.Conn) (bool, error) { return true, nil }
	}), fencelock.TTL(time.Hour))
	acquire(t, l, "held")
	lock := acquire(t, l, "released")
	pair.WaitSynced()
	pair.Link.Cut()
	release(t, lock)
	p.Retarget(pair.Standby.Addr())
	pair.Promote()
	cycle(t, l, "new") // the pool moves on to the new primary
	require.Equal(t, []string{"released"}, testlock.NotHeld(t, l, "held", "released"))
}
