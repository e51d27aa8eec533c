package testserver

import (
	"os"
	"sync"
	"testing"
)

// spareDatabases are the databases of the shared server that earlier tests have emptied.
var spareDatabases struct {
	sync.Mutex
	names []string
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
func EmptyPostgres(tb testing.TB) *Postgres {
	tb.Helper()
	s := SharedPostgres(tb)
	if os.Getenv(PostgresEnv) != "" { // that server outlives us, so nothing may stay there
		return s.NewDatabase(tb)
	}
	var name string
	spareDatabases.Lock()
	if last := len(spareDatabases.names) - 1; last >= 0 {
		name, spareDatabases.names = spareDatabases.names[last], spareDatabases.names[:last]
	}
	spareDatabases.Unlock()
	if name == "" {
		name = s.createDatabase()
	}
	db := s.database(name)
	tb.Cleanup(func() {
		if _, err := db.Try(emptyDatabase); err != nil {
			tb.Errorf("testserver: %v", err)
			return
		}
		spareDatabases.Lock()
		defer spareDatabases.Unlock()
		spareDatabases.names = append(spareDatabases.names, name)
	})
	return db
}
