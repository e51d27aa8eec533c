package mysql

import (
	"context"
	"database/sql"
	_ "embed"
	"fmt"
	"slices"
	"strings"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/option"
	"github.com/fencelock/fencelock/internal/sqlkit"
)

// Migrate creates the tables if they are missing, and brings those of an earlier format up to
// date, with all rows kept. It may run at every start, in many processes at the same time, and
// again after an interruption. If the tables are up to date, it only needs the right to read them.
// Otherwise it also needs CREATE, ALTER, INSERT and UPDATE. If the tables have format 1, first stop
// the processes that use them, as [the changelog] says.
//
// If you run your own migrations, use [DDL] for a new database, and [Migrations] for an old one.
// Of the options, only TablePrefix is allowed here.
//
// [the changelog]: https://github.com/fencelock/fencelock/blob/main/CHANGELOG.md#from-format-1
func Migrate(ctx context.Context, db *sql.DB, opts ...fencelock.Option) error {
	t, set, err := only("Migrate", opts, option.ForTables, sqlkit.ReportKey)
	if err != nil {
		return err
	}
	if err = checkPool(db); err == nil {
		m := migration{tables: t, pool: newPool(db), report: sqlkit.Reporter(set)}
		if err = m.create(ctx); err == nil {
			err = m.upgrade(ctx)
		}
	}
	if err != nil {
		return fmt.Errorf("fencelock: mysql.Migrate: %w", err)
	}
	return nil
}

// Migrations returns the steps of [Migrate] as SQL, for people who run their own migrations. For the
// default names, these are the files in mysql/migrations. Each is one statement, and must run once,
// in order. Steps 1 to 3 lead from format 1 to format 2, so tables that [DDL] has created do not need
// them. Later versions only append steps. Of the options, only TablePrefix is allowed here.
func Migrations(opts ...fencelock.Option) ([]string, error) {
	t, _, err := only("Migrations", opts, option.ForTables)
	if err != nil {
		return nil, err
	}
	texts := make([]string, len(steps))
	for i, s := range steps {
		texts[i] = t.rename(s.sql)
	}
	return texts, nil
}

// step is one statement, which the server carries out completely or not at all. The columns of the
// table of the locks show whether it is due, so there is no version that could disagree with them. A
// step that another process has overtaken must fail, or change nothing.
type step struct {
	name string
	sql  string
	due  func(columns []string) bool
}

var (
	//go:embed migrations/001_add_columns.sql
	addColumnsSQL string
	//go:embed migrations/002_fill_columns.sql
	fillColumnsSQL string
	//go:embed migrations/003_replace_columns.sql
	replaceColumnsSQL string
)

var steps = []step{
	{"step 1: add the columns of format 2", addColumnsSQL, func(columns []string) bool {
		return isFormat1(columns) && !slices.Contains(columns, "lease_token")
	}},
	{"step 2: fill the columns of format 2", fillColumnsSQL, isFormat1},
	{"step 3: replace the columns of format 1", replaceColumnsSQL, isFormat1},
}

func isFormat1(columns []string) bool { return slices.Contains(columns, "waiting_until") }

// migration is one call of Migrate.
type migration struct {
	tables
	pool   *pool
	report func(step string)
}

func (m migration) create(ctx context.Context) error {
	_, err := m.columns(ctx, m.locks+", "+m.rows+", "+m.fences)
	if number(err) != errNoTable {
		return err
	}
	for text := range strings.SplitSeq(m.rename(schema), ";\n") {
		if strings.TrimSpace(text) == "" {
			continue
		}
		if _, err = m.pool.exec(ctx, text); err != nil {
			return err
		}
	}
	m.report("create the tables")
	return nil
}

// upgrade takes no lock, because not every cluster has GET_LOCK.
func (m migration) upgrade(ctx context.Context) error {
	columns, err := m.columns(ctx, m.locks)
	if err != nil {
		return err
	}
	for _, s := range steps {
		if !s.due(columns) {
			continue
		}
		_, stepErr := m.pool.exec(ctx, strings.TrimSuffix(m.rename(s.sql), ";\n"))
		columns, err = m.columns(ctx, m.locks)
		switch {
		case stepErr == nil:
			m.report(s.name)
		case err != nil || s.due(columns): // otherwise another process was faster
			return fmt.Errorf("%s: %w", s.name, stepErr)
		}
		if err != nil {
			return err
		}
	}
	if !slices.Contains(columns, "cancelled") {
		return fmt.Errorf("no release has made the table %s, which has the columns %v; use another database, or in Go another TablePrefix", m.locks, columns)
	}
	return nil
}

// columns returns the names of the columns of some tables.
func (m migration) columns(ctx context.Context, from string) (names []string, err error) {
	err = m.pool.run(ctx, func(q querier) error {
		rows, queryErr := q.QueryContext(ctx, "SELECT * FROM "+from+" LIMIT 0")
		if queryErr != nil {
			return failure(ctx, queryErr)
		}
		defer func() { _ = rows.Close() }()
		names, queryErr = rows.Columns()
		return queryErr
	})
	for i, name := range names { // with columnsWithAlias, the driver puts the table in front
		names[i] = name[strings.LastIndexByte(name, '.')+1:]
	}
	return names, err
}
