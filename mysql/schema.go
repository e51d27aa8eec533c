package mysql

import (
	"database/sql"
	_ "embed"
	"errors"
	"fmt"
	"strings"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/option"
)

//go:embed schema.sql
var schema string

const prefixKey option.Of[string] = "mysql.TablePrefix"

// TablePrefix sets the beginning of the names of the tables. The default is "fencelock_". It may
// contain a database, as in "locks.fencelock_", and must do so if your code switches the database
// with USE. Everything in this package that uses the tables accepts this option, and needs the same
// value.
func TablePrefix(p string) fencelock.Option {
	p = strings.Clone(p)
	return func(s *option.Set) { s.Put(prefixKey, p) }
}

// tables are the quoted names of the tables.
type tables struct {
	locks, rows, fences string
	before              string // begins the text of each statement; see forStatementSQL
}

const (
	defTables = "fencelock_"
	maxTable  = 64 - len("fences")
)

// splitTablePrefix returns the two parts of the option. database is empty if it names none.
func splitTablePrefix(set option.Set) (database, prefix string) {
	p, given := set.Own(prefixKey)
	if !given {
		p = defTables
	}
	i := strings.LastIndexByte(p, '.')
	return p[:max(i, 0)], p[i+1:]
}

func tablesOf(set option.Set) (tables, error) {
	p, _ := set.Own(prefixKey)
	database, prefix := splitTablePrefix(set)
	if database == "" && strings.Contains(p, ".") {
		return tables{}, fmt.Errorf("option TablePrefix(%.130q): the name of the database before the dot is empty", p)
	}
	if len(prefix) > maxTable || len(database) > 64 || strings.ContainsRune(p, 0) {
		return tables{}, fmt.Errorf("option TablePrefix(%.130q): the prefix can have at most %d characters, the name of the database at most 64, and none can be NUL", p, maxTable)
	}
	name := func(table string) string {
		q := quoteName(prefix + table)
		if database != "" {
			q = quoteName(database) + "." + q
		}
		return q
	}
	return tables{locks: name("locks"), rows: name("rows"), fences: name("fences")}, nil
}

func quoteName(s string) string { return "`" + strings.ReplaceAll(s, "`", "``") + "`" }

// rename puts the names of the tables into schema.sql, or into a step of Migrate.
func (t tables) rename(text string) string {
	text = strings.ReplaceAll(text, "\r\n", "\n") // git may have given a vendored file CRLF
	return strings.NewReplacer("`fencelock_locks`", t.locks, "`fencelock_rows`", t.rows, "`fencelock_fences`", t.fences).Replace(text)
}

// DDL returns the statements that create the tables if they are missing. For the default names, that is mysql/schema.sql. Of
// the options, only TablePrefix is allowed here.
func DDL(opts ...fencelock.Option) (string, error) {
	t, _, err := only("DDL", opts, option.ForTables)
	if err != nil {
		return "", err
	}
	return t.rename(schema), nil
}

// only reads the options of a function that returns no Locker.
func only(what string, opts []fencelock.Option, use option.Use, own ...option.Key) (tables, option.Set, error) {
	set, err := lease.Options("mysql."+what, use, opts, append(own, prefixKey)...)
	if err != nil {
		return tables{}, set, err
	}
	t, err := tablesOf(set)
	if err != nil {
		return tables{}, set, fmt.Errorf("fencelock: mysql.%s: %w", what, err)
	}
	return t, set, nil
}

// checkPool refuses a pool that would panic when it is used.
func checkPool(db *sql.DB) (err error) {
	advice := errors.New("the pool is nil or was never opened; open one with sql.Open")
	if db == nil {
		return advice
	}
	defer func() {
		if recover() != nil {
			err = advice
		}
	}()
	db.Driver()
	return nil
}
