package compat

import (
	"database/sql"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/compat/harness"
	"github.com/fencelock/fencelock/internal/test/compat/peer"
)

// step is a request of the old code, and the Err of its reply.
type step struct {
	op    peer.Op
	token fencelock.Token
	want  string
}

// firstUses has each way in which the old code can meet a fence record.
var firstUses = [][]step{
	{{peer.Admit, 1, ""}, {peer.Admit, 1, ""}},
	{{peer.WriteOnce, 1, ""}, {peer.WriteOnce, 1, peer.Stale}},
	{{peer.WithFence, 1, ""}, {peer.WithFence, 2, ""}, {peer.WithFence, 1, peer.Stale}},
	{{peer.WithStrictFence, 1, ""}, {peer.WithStrictFence, 1, peer.Stale}},
	{{peer.FindNothing, 2, peer.ErrNothing.Error()}, {peer.WithFence, 1, peer.Stale}},
	{{peer.TxLock, 0, ""}, {peer.WithTxLock, 0, ""}, {peer.Admit, 1, ""}},
}

// WithTxLock leaves a fence record with the token 0. That is no new storage format as long as the
// last release treats it like a missing record.
func TestTheLastReleaseTakesTokenZeroForNoRecord(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	binary := program.Build(t)
	for _, b := range []struct {
		driver, kind string
		serve        func(*testing.T) func(*testing.T) store
	}{
		{"pgx", "pg.NewLease", servePostgres},
		{"mysql", "mysql.NewLease", serveMySQL},
	} {
		t.Run(b.kind, func(t *testing.T) {
			t.Parallel()
			c := peer.Config{Kind: b.kind, Addrs: b.serve(t)(t).addrs()}
			z := zeroRecords{c, harness.StartOld(t, binary, c), openDB(t, b.driver, c.Addrs[0])}
			z.old.Do(t, peer.Migrate, "", 0)
			for i, steps := range firstUses {
				missing, zero := fmt.Sprint("missing", i), z.create(t, fmt.Sprint("zero", i))
				for _, s := range steps {
					z.old.Expect(t, s.want, peer.Request{Op: s.op, Name: missing, Token: s.token})
					z.old.Expect(t, s.want, peer.Request{Op: s.op, Name: zero, Token: s.token})
				}
				require.Equal(t, z.read(t, missing), z.read(t, zero), steps)
			}
			for _, op := range []peer.Op{peer.TxLock, peer.WithTxLock} {
				name := z.create(t, string(op))
				former := z.old.LockOnce(t, name)
				z.old.Do(t, op, name, 0)
				z.old.Refuses(t, peer.WithFence, name, former)
			}
		})
	}
}

// zeroRecords is a database that the old and the present code share.
type zeroRecords struct {
	config peer.Config
	old    harness.Process
	db     *sql.DB
}

// create lets the present code make the record of name, and returns name.
func (z zeroRecords) create(t *testing.T, name string) string {
	with := openWithTxLock(t, z.config, name)
	for range 2 { // it inserts the record, and then updates it
		require.NoError(t, with(func() {}))
		require.Zero(t, z.read(t, name))
	}
	return name
}

// read returns the columns claimed and written of a record, which must exist.
func (z zeroRecords) read(t *testing.T, name string) (tokens [2]int64) {
	query := "SELECT claimed, written FROM fencelock_fences WHERE name = 'fencelock/" + name + "'"
	require.NoError(t, z.db.QueryRowContext(t.Context(), query).Scan(&tokens[0], &tokens[1]))
	return tokens
}
