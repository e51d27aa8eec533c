package testserver

import (
	"context"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
)

// KeepConnection returns the same database, on which Exec, Strings and Try reuse one connection
// until the test ends. That is for tests that poll: PostgreSQL starts a process for each
// connection, which costs far more than a query.
//
// The test must not end that session, change its settings, or restart the server.
func (s *Postgres) KeepConnection(tb testing.TB) *Postgres {
	tb.Helper()
	db := *s
	db.kept = s.dialKept(tb)
	tb.Cleanup(func() {
		db.kept.busy.Lock() // for good, so that later calls open their own connections
		_ = db.kept.conn.Close(context.Background())
	})
	return &db
}

func (s *Postgres) dialKept(tb testing.TB) *keptConnection {
	tb.Helper()
	ctx, cancel := context.WithTimeout(tb.Context(), doTime)
	defer cancel()
	conn, err := dialPostgres(ctx, s.admin.String())
	if err != nil {
		tb.Fatalf("testserver: %v", err)
	}
	return &keptConnection{conn: conn}
}

type keptConnection struct {
	busy sync.Mutex // a query that finds it locked opens its own connection
	conn *pgconn.PgConn
}
