package pg

import (
	"embed"
	"errors"
	"fmt"
	"strings"
	"sync"
	"unicode/utf8"

	"github.com/jackc/pgx/v5"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/option"
)

// The statements, with the default names of the tables.
//
//go:embed *.sql
var files embed.FS

const (
	defPrefix = "fencelock_"
	maxIdent  = 63 // what is longer would be cut by the server
)

const (
	schemaKey option.Key = "pg.Schema"
	prefixKey option.Key = "pg.TablePrefix"
)

var ownKeys = []option.Key{schemaKey, prefixKey}

// Schema is the schema of the tables; the default is the first on the
// connection's search_path that has them. It must exist.
func Schema(name string) fencelock.Option {
	return func(s *option.Set) { s.Put(schemaKey, name) }
}

// TablePrefix begins the names of the tables; the default is "fencelock_".
func TablePrefix(p string) fencelock.Option {
	return func(s *option.Set) { s.Put(prefixKey, p) }
}

// tables knows the names of the tables as SQL spells them. It is not changed once
// made.
type tables struct {
	rows, fences, queues string
	all                  []string          // every table of schema.sql
	statements           map[string]string // by file
}

// tablesByName keeps the tables that were used, by the names they are for: a fence is
// made for each transaction.
var tablesByName sync.Map

func tablesOf(set option.Set) (*tables, error) {
	id := [2]any{set.Own(schemaKey), set.Own(prefixKey)}
	if t, ok := tablesByName.Load(id); ok {
		return t.(*tables), nil
	}
	t, err := newTables(set)
	if err == nil {
		tablesByName.Store(id, t)
	}
	return t, err
}

func newTables(set option.Set) (*tables, error) {
	prefix, given := set.Own(prefixKey).(string)
	if !given {
		prefix = defPrefix
	}
	if err := checkIdent(prefix + "fences"); err != nil {
		return nil, fmt.Errorf("option TablePrefix(%q): %w", prefix, err)
	}
	schema, qualified := set.Own(schemaKey).(string)
	if qualified {
		if err := checkIdent(schema); err != nil {
			return nil, fmt.Errorf("option Schema(%q): %w", schema, err)
		}
	}
	quote := func(table string) string {
		id := pgx.Identifier{prefix + table}
		if qualified {
			id = pgx.Identifier{schema, prefix + table}
		}
		return id.Sanitize()
	}
	t := &tables{rows: quote("rows"), fences: quote("fences"), queues: quote("queues"), statements: make(map[string]string)}
	var replacements []string
	for _, table := range []string{"locks", "rows", "fences", "bound", "epoch", "queues"} {
		t.all = append(t.all, quote(table))
		replacements = append(replacements, defPrefix+table, quote(table))
	}
	names := strings.NewReplacer(replacements...)
	entries, err := files.ReadDir(".")
	if err != nil {
		return nil, err
	}
	for _, e := range entries {
		text, err := files.ReadFile(e.Name())
		if err != nil {
			return nil, err
		}
		t.statements[e.Name()] = names.Replace(string(text))
	}
	for name, text := range tokenStatements {
		t.statements[name] = names.Replace(text)
	}
	return t, nil
}

func checkIdent(s string) error {
	switch {
	case s == "":
		return errors.New("the name is empty")
	case len(s) > maxIdent:
		return fmt.Errorf("the name %q has %d bytes, at most %d are allowed", s, len(s), maxIdent)
	case !utf8.ValidString(s) || strings.ContainsRune(s, 0):
		return errors.New("the name is not valid UTF-8 or contains a NUL byte")
	}
	return nil
}

// sql returns the statement in an embedded file for these tables.
func (t *tables) sql(file string) string {
	text, ok := t.statements[file]
	if !ok {
		panic("fencelock: pg: there is no SQL file with the name " + file)
	}
	return text
}
