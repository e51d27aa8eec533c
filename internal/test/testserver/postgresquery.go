package testserver

import (
	"context"
	"encoding/hex"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
)

// Exec runs SQL behind the clients' back, as a superuser over a connection of its own, or over the
// kept one. Without args it may be several statements. An error fails the test.
func (s *Postgres) Exec(sql string, args ...any) {
	s.tb.Helper()
	s.Strings(sql, args...)
}

// ExecAsOwner is Exec in the role of the clients, who then own what it creates.
func (s *Postgres) ExecAsOwner(sql string) {
	s.tb.Helper()
	s.Exec("SELECT set_config('role', pg_get_userbyid(datdba)::text, false) FROM pg_database " +
		"WHERE datname = current_database();" + sql + "; RESET ROLE")
}

// Strings is Exec and returns the rows as text, columns joined by "|", NULL as nothing.
func (s *Postgres) Strings(sql string, args ...any) []string {
	s.tb.Helper()
	rows, err := s.Try(sql, args...)
	if err != nil {
		s.tb.Fatalf("testserver: %q at %s: %v", sql, s.admin.Host, err)
	}
	return rows
}

// Try is Strings for tests that expect an error, and for goroutines that must not fail the test.
func (s *Postgres) Try(sql string, args ...any) ([]string, error) {
	if s.kept != nil && s.kept.busy.TryLock() {
		defer s.kept.busy.Unlock()
		ctx, cancel := context.WithTimeout(context.Background(), doTime)
		defer cancel()
		return queryConnection(ctx, s.kept.conn, sql, args)
	}
	return queryPostgres(s.admin.String(), sql, args)
}

func queryPostgres(url, sql string, args []any) ([]string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), doTime)
	defer cancel()
	c, err := dialPostgres(ctx, url)
	if err != nil {
		return nil, err
	}
	defer func() { _ = c.Close(ctx) }()
	return queryConnection(ctx, c, sql, args)
}

func dialPostgres(ctx context.Context, url string) (*pgconn.PgConn, error) {
	config, err := pgconn.ParseConfig(url)
	if err != nil {
		return nil, err
	}
	config.RuntimeParams["application_name"] = "testserver"
	return pgconn.ConnectConfig(ctx, config)
}

func queryConnection(ctx context.Context, c *pgconn.PgConn, sql string, args []any) ([]string, error) {
	if len(args) == 0 {
		results, err := c.Exec(ctx, sql).ReadAll()
		if err != nil {
			return nil, err
		}
		var rows []string
		for _, r := range results {
			rows = append(rows, texts(r)...)
		}
		return rows, nil
	}
	params := make([][]byte, len(args))
	for i, arg := range args {
		switch arg := arg.(type) {
		case nil:
		case []byte:
			params[i] = []byte(`\x` + hex.EncodeToString(arg))
		default:
			params[i] = fmt.Append(nil, arg)
		}
	}
	r := c.ExecParams(ctx, sql, params, nil, nil, nil).Read()
	return texts(r), r.Err
}

func texts(r *pgconn.Result) []string {
	var rows []string
	for _, row := range r.Rows {
		columns := make([]string, len(row))
		for i, column := range row {
			columns[i] = string(column)
		}
		rows = append(rows, strings.Join(columns, "|"))
	}
	return rows
}
