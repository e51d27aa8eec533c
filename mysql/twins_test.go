package mysql_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testsql"
	"github.com/fencelock/fencelock/mysql"
)

func TestSQLLockers(t *testing.T) {
	t.Parallel()
	require.ErrorContains(t, mysql.StaleOrMissing(long(t), nil, "item", 9, "SELECT 1"), "nil")
	testsql.RunLockers(t, func(t *testing.T) testsql.Database {
		s := database(t)
		return testsql.Database{
			Open: func(kind string, opts ...fencelock.Option) (testsql.Locker, func()) {
				db := dial(t, s.DSN())
				return open(t, styles[kind], db, opts...), func() { _ = db.Close() }
			},
			Begin: func() testsql.Tx {
				tx := beginToLock(t, dial(t, s.DSN()))
				return testsql.Tx{
					TxLock: func(ctx context.Context, name string) (fencelock.Token, error) {
						token, err := mysql.TxLock(ctx, tx, name, readCommitted)
						return fencelock.Token(token), err
					},
					Admit: func(ctx context.Context, name string, token fencelock.Token) error {
						return admitIn(ctx, tx, name, token)
					},
					StaleOrMissing: func(ctx context.Context, name string, token fencelock.Token, query string, id int) error {
						return mysql.StaleOrMissing(ctx, tx, name, token, query, id)
					},
					Commit: tx.Commit,
				}
			},
			Exec: func(statement string) { s.Exec(statement) },
			Postpone: func(by time.Duration) {
				s.Exec("UPDATE fencelock_locks SET expires_at = expires_at + ?", by.Microseconds())
			},
			ExcludesTxLock: "row",
			KillHolder:     func(name string) { kill(t, s, holderOf(t, s, "row", name)) },
			Placeholder:    "?",
			ErrNoRow:       mysql.ErrNoRow,
		}
	})
}
