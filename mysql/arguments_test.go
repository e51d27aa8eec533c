package mysql_test

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testargs"
	"github.com/fencelock/fencelock/mysql"
)

func TestArgumentsOfTheLockersMayBeReused(t *testing.T) {
	t.Parallel()
	dsn := database(t).DSN()
	for style, newLocker := range styles {
		t.Run(style, func(t *testing.T) {
			testargs.RunLocker(t, func(opts ...fencelock.Option) testargs.Locker {
				return open(t, newLocker, dial(t, dsn), opts...)
			})
		})
	}
}

func TestArgumentsOfFencesAndTokenSourcesMayBeReused(t *testing.T) {
	t.Parallel()
	db, noPrefix := dial(t, database(t).DSN()), fencelock.Prefix("")
	testargs.RunFence(t, testargs.Name(), fences{db: db}.Admit)
	testargs.RunFence(t, testargs.Name(), func(ctx context.Context, name string, token fencelock.Token) error {
		return mysql.WithFence(ctx, db, name, token, nothing, noPrefix)
	})
	source, err := mysql.NewTokens(db, noPrefix)
	require.NoError(t, err)
	testargs.RunTokens(t, source)
	source, err = mysql.NewOptimisticTokens(db, noPrefix)
	require.NoError(t, err)
	testargs.RunTokens(t, source)

	var buf testargs.Buffer
	name := testargs.Name()
	require.NoError(t, mysql.WithFence(t.Context(), db, name, 1, nothing, mysql.Strict()))
	err = mysql.WithFence(t.Context(), db, buf.String(name), 1, nothing, mysql.Strict())
	buf.Overwrite()
	testargs.RequireStale(t, err, name)
}

func TestArgumentsOfOptionsMayBeReused(t *testing.T) {
	var buf testargs.Buffer
	prefix := mysql.TablePrefix(buf.String("my_"))
	buf.Overwrite()
	ddl, err := mysql.DDL(prefix)
	require.NoError(t, err)
	require.Contains(t, ddl, "`my_locks`")
}
