package pg_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testsql"
	"github.com/fencelock/fencelock/pg"
)

func TestSQLLockers(t *testing.T) {
	t.Parallel()
	require.ErrorContains(t, pg.StaleOrMissing(long(t), nil, "item", 9, "SELECT 1"), "nil")
	testsql.RunLockers(t, func(t *testing.T) testsql.Database {
		server := database(t)
		return testsql.Database{
			Open: func(kind string, opts ...fencelock.Option) (testsql.Locker, func()) {
				pool := connect(t, server.URL())
				return locker(t, kind, pool, opts...), pool.Close
			},
			Begin: func() testsql.Tx {
				tx := begin(t, connect(t, server.URL()))
				return testsql.Tx{
					TxLock: func(ctx context.Context, name string) (fencelock.Token, error) {
						token, err := pg.TxLock(ctx, tx, name)
						return fencelock.Token(token), err
					},
					Admit: newFence(t, tx).Admit,
					StaleOrMissing: func(ctx context.Context, name string, token fencelock.Token, query string, id int) error {
						return pg.StaleOrMissing(ctx, tx, name, token, query, id)
					},
					Commit: func() error { return tx.Commit(long(t)) },
				}
			},
			Exec: func(statement string) {
				_, err := connect(t, server.URL()).Exec(long(t), statement)
				require.NoError(t, err)
			},
			Postpone: func(by time.Duration) {
				server.Exec("UPDATE fencelock_locks SET expires_at = expires_at + $1::interval", fmt.Sprintf("%f seconds", by.Seconds()))
			},
			ExcludesTxLock: "advisory",
			KillHolder:     func(name string) { terminate(t, server, "advisory", "fencelock/"+name) },
			Placeholder:    "$1",
			ErrNoRow:       pg.ErrNoRow,
		}
	})
}
