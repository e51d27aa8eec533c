package pgstore

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"unicode/utf8"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/option"
)

// Statement is SQL with the default names of the tables. MAX_AHEAD in it is lease.MaxAhead.
type Statement string

// Parts of statements.
const (
	// Clock is the server's clock in microseconds. date_part is exact enough until 2040, and
	// faster than extract.
	Clock Statement = `(date_part('epoch', clock_timestamp()) * 1000000)::bigint`

	// Durably is a condition that is always true. It makes the commit wait for the disk, whatever
	// the role's settings are.
	Durably Statement = `CASE current_setting('synchronous_commit')
		WHEN 'off' THEN set_config('synchronous_commit', 'on', true) = 'on' ELSE true END`

	// Lazily is a condition that is always true. The commit does not wait for the disk.
	Lazily Statement = `set_config('synchronous_commit', 'off', true) = 'off'`

	// EpochStart is a number that is above all tokens that a crash has made the server forget, or
	// NULL. The file token.go of package pg explains it.
	EpochStart Statement = `coalesce((SELECT start FROM fencelock_epoch), (SELECT bound FROM fencelock_bound))`

	// ThisDatabase is the OID of the database, for pg_locks.
	ThisDatabase Statement = `(SELECT oid FROM pg_database WHERE datname = current_database())`
)

// table is the name of a table without its prefix.
type table string

const (
	locksTable  table = "locks"
	rowsTable   table = "rows"
	fencesTable table = "fences"
	boundTable  table = "bound"
	epochTable  table = "epoch"
	queuesTable table = "queues"
)

var allTables = []table{locksTable, rowsTable, fencesTable, boundTable, epochTable, queuesTable}

const (
	defaultPrefix = "fencelock_"
	maxIdentifier = 63            // what is longer would be cut by the server
	dollarQuote   = "$fencelock$" // encloses the names of the tables in [closeToDataAPI]
)

const (
	schemaKey option.Of[string] = "pg.Schema"
	prefixKey option.Of[string] = "pg.TablePrefix"
)

// OptionKeys are the keys of [Schema] and [TablePrefix], for lease.Options.
var OptionKeys = []option.Key{schemaKey, prefixKey}

// Schema is the option pg.Schema.
func Schema(name string) fencelock.Option {
	name = strings.Clone(name)
	return func(s *option.Set) { s.Put(schemaKey, name) }
}

// TablePrefix is the option pg.TablePrefix.
func TablePrefix(p string) fencelock.Option {
	p = strings.Clone(p)
	return func(s *option.Set) { s.Put(prefixKey, p) }
}

// Tables knows the names of the tables. It is safe for concurrent use.
type Tables struct {
	location
	names      *strings.Replacer
	statements sync.Map // from Statement to string
}

type location struct {
	schema string // "" if the search_path decides
	prefix string
}

// tablesAt keeps a *Tables for each location that was used: a fence is made for each transaction.
var tablesAt sync.Map

// TablesOf returns the tables that the options Schema and TablePrefix describe.
func TablesOf(set option.Set) (*Tables, error) {
	prefix, given := set.Own(prefixKey)
	if !given {
		prefix = defaultPrefix
	}
	if err := checkIdentifier(prefix + string(fencesTable)); err != nil { // no name is longer
		return nil, fmt.Errorf("option TablePrefix(%.80q): %w", prefix, err)
	}
	schema, given := set.Own(schemaKey)
	if given {
		if err := checkIdentifier(schema); err != nil {
			return nil, fmt.Errorf("option Schema(%.80q): %w", schema, err)
		}
	}
	return location{schema, prefix}.tables(), nil
}

func (l location) tables() *Tables {
	t, ok := tablesAt.Load(l)
	if !ok {
		t, _ = tablesAt.LoadOrStore(l, &Tables{location: l, names: replacer(l.quote)})
	}
	return t.(*Tables)
}

// In returns the tables with the same prefix in a schema, or t itself if schema is empty.
func (t *Tables) In(schema string) *Tables {
	if schema == "" {
		return t
	}
	return location{schema, t.prefix}.tables()
}

// SQL returns the text of a statement for these tables.
func (t *Tables) SQL(s Statement) string {
	text, ok := t.statements.Load(s)
	if !ok {
		text, _ = t.statements.LoadOrStore(s, t.names.Replace(string(s)))
	}
	return text.(string)
}

// replacer turns a Statement into SQL.
func replacer(quote func(table) string) *strings.Replacer {
	pairs := []string{"MAX_AHEAD", strconv.FormatInt(lease.MaxAhead, 10)}
	for _, name := range allTables {
		pairs = append(pairs, defaultPrefix+string(name), quote(name))
	}
	return strings.NewReplacer(pairs...)
}

// quote returns the name of a table as SQL spells it.
func (l location) quote(name table) string {
	quoted := quoteIdentifier(l.prefix + string(name))
	if l.schema != "" {
		quoted = quoteIdentifier(l.schema) + "." + quoted
	}
	return quoted
}

func quoteIdentifier(s string) string { return `"` + strings.ReplaceAll(s, `"`, `""`) + `"` }

func checkIdentifier(s string) error {
	switch {
	case s == "":
		return errors.New("the name is empty")
	case len(s) > maxIdentifier:
		return fmt.Errorf("the name %.80q has %d bytes, at most %d are allowed", s, len(s), maxIdentifier)
	case !utf8.ValidString(s) || strings.ContainsRune(s, 0):
		return errors.New("the name is not valid UTF-8 or contains a NUL byte")
	case strings.Contains(s, dollarQuote):
		return fmt.Errorf("the name contains %s, which quotes our own SQL", dollarQuote)
	}
	return nil
}
