package adapters

import (
	"context"
	"errors"

	"github.com/golang-migrate/migrate/v4"
	"github.com/golang-migrate/migrate/v4/database"
	"github.com/golang-migrate/migrate/v4/source"
	"github.com/pressly/goose/v3"

	"github.com/fencelock/fencelock"
)

// migrateWithGoose lets one replica at a time run the migrations.
//
// If a migration is a dump of your schema, leave fencelock's tables out of it, and call fencelock's
// Migrate before you take the lock. A dump that drops those tables deletes the lease under which it
// runs, so two replicas can run the later migrations. The same holds for golang-migrate.
func migrateWithGoose(ctx context.Context, locker fencelock.Locker, provider *goose.Provider) error {
	return fencelock.WithLock(ctx, locker, "migrations", func(ctx context.Context, _ fencelock.Token) error {
		_, err := provider.Up(ctx)
		return err
	})
}

// files comes from source.Open or iofs.New, and db from database.Open or your driver's
// WithInstance. The caller closes both.
func migrateWithGolangMigrate(ctx context.Context, locker fencelock.Locker, files source.Driver, db database.Driver) error {
	return fencelock.WithLock(ctx, locker, "migrations", func(ctx context.Context, _ fencelock.Token) error {
		// Each call needs a new Migrate. Once one was stopped, its Up does nothing and returns nil.
		m, err := migrate.NewWithInstance("files", files, "db", db)
		if err != nil {
			return err
		}
		stop := context.AfterFunc(ctx, func() { m.GracefulStop <- true }) // after the migration that is running
		defer stop()
		if err = m.Up(); err != nil && !errors.Is(err, migrate.ErrNoChange) {
			return err
		}
		return context.Cause(ctx) // Up also returns nil if it was stopped halfway
	})
}
