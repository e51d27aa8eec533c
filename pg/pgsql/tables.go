package pgsql

import (
	"context"
	"database/sql"
	"fmt"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/option"
	"github.com/fencelock/fencelock/internal/pgstore"
)

// Schema is the schema of the tables. It must exist. The default is the first schema on the
// search_path that has them. A hook of the driver may set that from the ctx, for example by tenant. So
// each acquisition asks for the schema, and keeps it until the release. This option saves that
// statement. You must give it for a lock that all tenants share, and if other code leaves a search_path
// on the connections of the pool. Otherwise one name can have a holder in each schema.
//
// Schemas do not separate [WithTxLock] or [TxLock], because advisory locks belong to the whole
// database. fencelock.Prefix does.
func Schema(name string) fencelock.Option { return pgstore.Schema(name) }

// TablePrefix begins the names of the tables; the default is "fencelock_".
func TablePrefix(p string) fencelock.Option { return pgstore.TablePrefix(p) }

// options reads the options of a function. All functions accept Schema and TablePrefix.
func options(
	function string, use option.Use, opts []fencelock.Option, more ...option.Key,
) (*pgstore.Tables, option.Set, error) {
	set, err := lease.Options(function, use, opts, append(more, pgstore.OptionKeys...)...)
	if err != nil {
		return nil, set, err
	}
	tables, err := pgstore.TablesOf(set)
	if err != nil {
		return nil, set, fmt.Errorf("fencelock: %s: %w", function, err)
	}
	return tables, set, nil
}

// Migrate creates the tables that are missing, and brings those of an earlier format up to date with
// all their rows. It may run at every start, and in many processes at the same time. If you have your
// own migration tool, take the steps from pg.Migrations. The options are [Schema] and [TablePrefix].
func Migrate(ctx context.Context, db *sql.DB, opts ...fencelock.Option) error {
	store, _, err := open("pgsql.Migrate", db, option.ForTables, opts)
	if err != nil {
		return err
	}
	if err = store.Migrate(ctx, func(string) {}); err != nil {
		return fmt.Errorf("fencelock: pgsql.Migrate: %w", err)
	}
	return nil
}

// Prune deletes the rows of names that nobody has used for a week, and returns the number of names.
// It may run at any time, and reads the whole table. Call it now and then if you lock names that are
// used only once, such as order numbers. It keeps each fence that has admitted a token. The options
// are [Schema] and [TablePrefix].
//
// Beyond the privileges of a Locker, it needs DELETE on fencelock_locks, fencelock_fences,
// fencelock_queues and fencelock_rows. Without that, its first call fails with the GRANT to run.
func Prune(ctx context.Context, db *sql.DB, opts ...fencelock.Option) (int64, error) {
	store, _, err := open("pgsql.Prune", db, option.ForTables, opts)
	if err != nil {
		return 0, err
	}
	n, err := store.Prune(ctx)
	if err != nil {
		return n, fmt.Errorf("fencelock: pgsql.Prune: %w", err)
	}
	return n, nil
}
