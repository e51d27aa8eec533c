package testpg

import (
	"context"
	"database/sql"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testargs"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/pg/pgsql"
)

func (d Driver) argumentsMayBeReused(t *testing.T) {
	url := newDatabase(t).URL()
	testargs.RunLocker(t, func(opts ...fencelock.Option) testargs.Locker {
		l, err := pgsql.NewLease(d.open(t, url), opts...)
		return testlock.Open(t, l, err)
	})
	db, noPrefix := d.open(t, url), fencelock.Prefix("")
	testargs.RunFence(t, testargs.Name(), func(ctx context.Context, name string, token fencelock.Token) error {
		return pgsql.WithFence(ctx, db, name, token, func(*sql.Tx) error { return nil }, noPrefix)
	})
	testargs.RunFence(t, testargs.Name(), func(ctx context.Context, name string, token fencelock.Token) error {
		tx, err := db.BeginTx(ctx, nil)
		if err != nil {
			return err
		}
		defer func() { _ = tx.Rollback() }()
		fence, err := pgsql.NewFence(tx, noPrefix)
		require.NoError(t, err)
		if err = fence.Admit(ctx, name, token); err != nil {
			return err
		}
		return tx.Commit()
	})
}
