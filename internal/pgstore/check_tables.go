package pgstore

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/fencelock/fencelock/internal/checkup"
)

// schemasWith returns how many schemas have a table with the name $1, and the first few.
const schemasWith = `
SELECT count(*), coalesce(array_to_string((array_agg(n.nspname::text ORDER BY n.nspname))[1:3], ', '), '')
FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
WHERE c.relname = $1::text AND c.relkind IN ('r', 'p') AND c.relpersistence <> 't'`

func (c *checker) schemas(ctx context.Context) (checkup.Answer, error) {
	if schema := c.db.tables.schema; schema != "" {
		return checkup.OK(fmt.Sprintf("the option Schema names %q", schema)), nil
	}
	var n int64
	var first string
	err := c.row(ctx, schemasWith, []any{c.db.tables.prefix + string(locksTable)}, &n, &first)
	switch found := fmt.Sprintf("%d schemas have the tables (%s)", n, first); {
	case err != nil:
		return checkup.Answer{}, err
	case n < 2:
		return checkup.OK("no second schema has the tables"), nil
	case c.Tenants:
		return checkup.Unknown(found+", and the pool's PrepareConn may choose one for each caller",
			"look up whether each name is meant to be one lock for each tenant; a lock for all needs one search_path, or in Go the option Schema"), nil
	default:
		return checkup.Warning(found+", so processes with different search paths can both hold one name, or pass each other's fence",
			"make sure that all processes that share a lock have the same search_path; in Go, give every Locker and fence the option Schema, and name the schema that they use today"), nil
	}
}

// keyColumns names the primary key of the tables in which it is not "key".
var keyColumns = map[table]string{boundTable: "one", epochTable: "one", queuesTable: "lock"}

// hasKey returns whether the table $1 has an index that suits ON CONFLICT for the column $2.
const hasKey = `
SELECT EXISTS (SELECT FROM pg_index i JOIN pg_attribute a ON a.attrelid = i.indrelid AND a.attnum = i.indkey[0]
	WHERE i.indrelid = to_regclass($1::text) AND a.attname = $2::text AND i.indnkeyatts = 1
		AND i.indisunique AND i.indisvalid AND i.indimmediate AND i.indpred IS NULL)`

func (c *checker) tables(ctx context.Context) (a checkup.Answer, err error) {
	var existing catalog
	err = c.db.Do(ctx, func(conn Conn) (failure error) {
		existing, failure = c.db.readCatalog(ctx, conn.Unprepared())
		return failure
	})
	const migrate = "if the tables exist, correct the search_path or grant USAGE on their schema; otherwise run fencelock migrate"
	switch {
	case err != nil:
		return a, err
	case lacks(c.Kind.tables()...)(existing):
		return checkup.Failure("tables that these locks need are missing", migrate).SkipTrial().EndSurvey(), nil
	case !existing[locksTable].format2:
		return checkup.Failure("the tables have an earlier format", "run fencelock migrate, as CHANGELOG.md says").SkipTrial().EndSurvey(), nil
	case lacks(allTables...)(existing):
		a = checkup.Warning("tables that fences or other kinds of locks need are missing", migrate)
	}
	for _, name := range allTables {
		found, column := existing[name], cmp.Or(keyColumns[name], "key")
		if found.schema == "" {
			continue
		}
		quoted, keyed := c.db.tables.In(found.schema).quote(name), false
		alter := func(change string) string {
			return "as its owner, run ALTER TABLE " + quoted + " " + change + "; which blocks all users of the table while it runs"
		}
		switch err = c.row(ctx, hasKey, []any{quoted, column}, &keyed); {
		case err != nil:
			return checkup.Answer{}, err
		case !keyed:
			a = a.And(checkup.Failure(quoted+" lacks its primary key, so the locks or fences that write to it fail", alter("ADD PRIMARY KEY ("+column+")")).SkipTrial())
		case found.unlogged && (name == locksTable || name == fencesTable || name == boundTable):
			a = a.And(checkup.Warning(quoted+" is unlogged, so a crash or a failover empties it", alter("SET LOGGED")))
		case !found.unlogged && name == epochTable && c.Kind != Lease:
			a = a.And(checkup.Warning(quoted+" is logged, so it shows no crash, and each grant waits for the disk", alter("SET UNLOGGED")))
		}
	}
	return a.Or(checkup.OK("all are there, in the current format")), nil
}

// mayUseSchema returns the role, and whether it may use the schema $1, if that exists.
const mayUseSchema = `
SELECT quote_ident(current_user), NOT EXISTS (SELECT FROM pg_namespace WHERE nspname = $1::text AND NOT has_schema_privilege(oid, 'USAGE'))`

// schemaRights has no finding unless the tables cannot even be seen.
func (c *checker) schemaRights(ctx context.Context) (checkup.Answer, error) {
	var role string
	var usage bool
	if err := c.row(ctx, mayUseSchema, []any{c.db.tables.schema}, &role, &usage); err != nil || usage {
		return checkup.Answer{}, err
	}
	return checkup.Failure(role+" may not use the schema of the tables",
		"as its owner, run GRANT USAGE ON SCHEMA "+quoteIdentifier(c.db.tables.schema)+" TO "+role+";").SkipTrial().EndSurvey(), nil
}

// deniedTable returns the role, and the full name of the table $1 if the role lacks one of the
// privileges $2, which are listed as in GRANT.
const deniedTable = `
SELECT quote_ident(current_user), coalesce(min(relnamespace::regnamespace::text || '.' || quote_ident(relname)), '')
FROM pg_class, unnest(string_to_array($2::text, ', ')) AS privilege
WHERE oid = to_regclass($1::text) AND NOT has_table_privilege(to_regclass($1::text), privilege)`

func (c *checker) tableRights(ctx context.Context) (checkup.Answer, error) {
	const privileges = "SELECT, INSERT, UPDATE"
	var role, last string
	var denied []string
	for _, name := range append(c.Kind.tables(), fencesTable) {
		if err := c.row(ctx, deniedTable, []any{c.db.tables.quote(name), privileges}, &role, &last); err != nil {
			return checkup.Answer{}, err
		}
		if last != "" {
			denied = append(denied, last)
		}
	}
	list, mayFence := strings.Join(denied, ", "), last == ""
	grant := adviseGrant(privileges, denied, role)
	switch {
	case len(denied) == 0:
		return checkup.OK(role + " lacks no privilege that these locks and a fence need on the tables that exist"), nil
	case mayFence:
		role += " may fence, but"
	case len(denied) == 1:
		return checkup.Warning(role+" lacks privileges that WithTxLock, TxLock and a fence in this database need", grant), nil
	}
	return checkup.Failure(role+" lacks privileges on "+list+", which locks in this database and the trial of this check need", grant).SkipTrial().EndSurvey(), nil
}

// countUnused looks at a sample, because the table may be huge. The keys are hashes, so the first
// rows are as good as any.
const countUnused = `
SELECT count(*), count(*) FILTER (WHERE ` + unusedForAWeek + `)
FROM (SELECT token, owner, expires_at FROM fencelock_locks ORDER BY key LIMIT 10000) sample`

func (c *checker) prune(ctx context.Context) (checkup.Answer, error) {
	const many = 1000
	var rows, unused int64
	if err := c.row(ctx, countUnused, nil, &rows, &unused); err != nil {
		return checkup.Answer{}, err
	}
	found := fmt.Sprintf("pruning would delete %d of the first %d rows", unused, rows)
	if unused < many {
		return checkup.OK(found), nil
	}
	return checkup.Warning(found+"; the table grows with every new name, until the disk is full", "run fencelock prune daily"), nil
}
