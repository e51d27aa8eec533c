package testserver

import (
	"context"
	"os"
	"sync"
	"testing"
)

// spareDatabases are the databases of the shared server that earlier tests have emptied.
var spareDatabases struct {
	sync.Mutex
	all []spareDatabase
}

// A spareDatabase keeps its connection from test to test, until the server ends.
type spareDatabase struct {
	name string
	kept *keptConnection
}

// emptyDatabase ends the sessions of a database, and removes its schemas and settings.
const emptyDatabase = `DO $$ DECLARE name text; BEGIN
	WHILE (SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity
		WHERE datname = current_database() AND pid <> pg_backend_pid()) > 0 LOOP
		PERFORM pg_sleep(0.005), pg_stat_clear_snapshot();
	END LOOP;
	FOR name IN SELECT nspname FROM pg_namespace WHERE nspname !~ '^pg_|^information_schema$' LOOP
		EXECUTE format('DROP SCHEMA %I CASCADE', name);
	END LOOP;
	CREATE SCHEMA public AUTHORIZATION pg_database_owner;
	GRANT USAGE ON SCHEMA public TO PUBLIC;
	EXECUTE format('ALTER DATABASE %I RESET ALL', current_database());
END $$`

// EmptyPostgres is SharedPostgres(tb).NewDatabase(tb), but the database may have belonged to a test
// that has ended. Emptying a database takes a fraction of the time of creating and dropping one.
//
// The database comes with a kept connection, as that of KeepConnection. The test must not end that
// session. What the test sets in it lasts until the test ends.
func EmptyPostgres(tb testing.TB) *Postgres {
	tb.Helper()
	s := SharedPostgres(tb)
	if os.Getenv(PostgresEnv) != "" { // that server outlives us, so nothing may stay there
		return s.NewDatabase(tb).KeepConnection(tb)
	}
	var spare spareDatabase
	spareDatabases.Lock()
	if last := len(spareDatabases.all) - 1; last >= 0 {
		spare, spareDatabases.all = spareDatabases.all[last], spareDatabases.all[:last]
	}
	spareDatabases.Unlock()
	if spare.name == "" {
		spare.name = s.createDatabase()
		spare.kept = s.database(spare.name).dialKept(tb)
	}
	db := s.database(spare.name)
	db.kept = spare.kept
	tb.Cleanup(func() {
		if err := spare.empty(); err != nil {
			tb.Errorf("testserver: %v", err)
			return
		}
		spareDatabases.Lock()
		defer spareDatabases.Unlock()
		spareDatabases.all = append(spareDatabases.all, spare)
	})
	return db
}

// empty waits for the kept connection, which emptyDatabase would end if it ran on another one.
func (d spareDatabase) empty() error {
	d.kept.busy.Lock()
	defer d.kept.busy.Unlock()
	ctx, cancel := context.WithTimeout(context.Background(), doTime)
	defer cancel()
	if err := d.kept.conn.Exec(ctx, "DISCARD ALL").Close(); err != nil {
		return err
	}
	return d.kept.conn.Exec(ctx, emptyDatabase).Close()
}
