package mysql

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/fencelock/fencelock/internal/checkup"
	"github.com/fencelock/fencelock/internal/sqlkit"
)

// mergedRows has the ends of the tables' names, and a query that makes one row of the duplicates that
// the table collects without its primary key. It keeps the greatest tokens.
var mergedRows = []struct{ suffix, query string }{
	{"locks", "SELECT * FROM %s ORDER BY token DESC"},
	{"rows", "SELECT * FROM %s"},
	{"fences", "SELECT lock_key, MAX(name), MAX(claimed), MAX(written), MAX(admissions) FROM %s GROUP BY lock_key"},
}

// table returns the name of one of our tables with its database, so that a fix works in any session.
func (c *checker) table(suffix string) string {
	_, prefix := splitTablePrefix(c.Set)
	return quoteName(c.database) + "." + quoteName(prefix+suffix)
}

// inCatalog returns the conditions that find our database, and our table that ends in suffix, in the
// given columns of information_schema.
func (c *checker) inCatalog(schemaColumn, tableColumn, suffix string) (database, table string) {
	literal := func(s string) string { return "_utf8mb4 x'" + hex.EncodeToString([]byte(s)) + "'" }
	_, prefix := splitTablePrefix(c.Set)
	return schemaColumn + " = " + literal(c.database), tableColumn + " = " + literal(prefix+suffix)
}

func isDenied(err error) bool { return number(err) == errTableDenied || number(err) == errColumnDenied }

func (c *checker) format(ctx context.Context) (a checkup.Answer, err error) {
	unusable := func(message, fix string) (checkup.Answer, error) {
		return checkup.Failure(message, fix).SkipTrial().EndSurvey(), nil
	}
	if c.database == "" {
		return unusable("no database is selected", "name a database in the DSN or URL")
	}
	for _, t := range mergedRows {
		name := c.table(t.suffix)
		columns, failure := migration{pool: c.pool}.columns(ctx, name)
		switch n := number(failure); {
		case isDenied(failure): // the question about the privileges reports it
			continue
		case n == errNoTable || n == errNoDatabase:
			return unusable(name+" does not exist", "if this is the right database, run fencelock migrate; in Go, check the option TablePrefix, too")
		case failure != nil:
			return a, failure
		case t.suffix == "locks" && isFormat1(columns):
			return unusable("the tables have an earlier format", "run fencelock migrate, as CHANGELOG.md says")
		case t.suffix == "locks" && !slices.Contains(columns, "cancelled"):
			return unusable("no release has made the table "+name, "use another database; in Go, you can also change the option TablePrefix")
		}
		found, failure := c.engineAndKey(ctx, t.suffix, t.query)
		if failure != nil {
			return a, failure
		}
		a = a.And(found)
	}
	return a.Or(checkup.OK("the tables that the user may read are up to date")), nil
}

// engineAndKey has no finding for a table that is sound.
func (c *checker) engineAndKey(ctx context.Context, suffix, merge string) (checkup.Answer, error) {
	database, table := c.inCatalog("TABLE_SCHEMA", "TABLE_NAME", suffix)
	where := " WHERE " + database + " AND " + table
	engine, err := c.column(ctx, "SELECT ENGINE FROM information_schema.TABLES"+where+" AND ENGINE IS NOT NULL LIMIT 1")
	if err != nil {
		return checkup.Answer{}, err
	}
	keys, err := c.column(ctx, "SELECT INDEX_NAME FROM information_schema.STATISTICS"+where+
		" AND NON_UNIQUE = 0 GROUP BY INDEX_NAME HAVING COUNT(*) = 1 AND MAX(COLUMN_NAME) = 'lock_key' LIMIT 1")
	switch name, fresh := c.table(suffix), c.table(suffix+"_new"); {
	case err != nil:
		return checkup.Answer{}, err
	case len(engine) == 0:
		return checkup.Unknown("the catalog does not describe "+name+" as a table", "look up whether it is that of mysql/schema.sql"), nil
	case engine[0] != "InnoDB":
		return c.writeNothing(checkup.Failure(name+" is not InnoDB; without transactions, row locks and the fence exclude nobody",
			"run ALTER TABLE "+name+" ENGINE = InnoDB; which blocks writes to the table while it runs")), nil
	case len(keys) == 0:
		return c.writeNothing(checkup.Failure(name+" lacks its primary key, so a name can have several rows, and locks or fences exclude nobody",
			fmt.Sprintf("stop all processes that use it. Then run these statements, each only if the last has succeeded: "+
				"CREATE TABLE %[2]s LIKE %[1]s; ALTER TABLE %[2]s ADD PRIMARY KEY (lock_key); INSERT IGNORE INTO %[2]s %[3]s; RENAME TABLE %[1]s TO %[4]s, %[2]s TO %[1]s;",
				name, fresh, fmt.Sprintf(merge, name), c.table(suffix+"_old")))), nil
	}
	return checkup.Answer{}, nil
}

// rights lets the server judge, because SHOW GRANTS would have to be searched for roles and patterns.
// EXPLAIN needs the privileges of its statement, and changes nothing.
func (c *checker) rights(ctx context.Context) (checkup.Answer, error) {
	var lacking, deletes []string
	locks, rows := c.table("locks"), c.table("rows")
	fix := "once the tables exist, run as an administrator:"
	for _, table := range []string{locks, rows, c.table("fences")} {
		may, err := c.mayRun(ctx,
			"SELECT 1 FROM "+table+" WHERE lock_key = x'00'",
			"INSERT INTO "+table+" (lock_key, name) VALUES (x'00', 'n')",
			"UPDATE "+table+" SET name = 'n' WHERE lock_key = x'00'")
		if err != nil {
			return checkup.Answer{}, err
		}
		if !may {
			lacking = append(lacking, table)
			fix += " GRANT SELECT, INSERT, UPDATE ON " + table + " TO " + c.account + ";"
		}
		deletes = append(deletes, "DELETE FROM "+table+" WHERE lock_key = x'00'")
	}
	mayPrune, err := c.mayRun(ctx, deletes...)
	switch message := "the user lacks SELECT, INSERT or UPDATE on " + strings.Join(lacking, ", "); {
	case err != nil:
		return checkup.Answer{}, err
	case len(lacking) == 0 && mayPrune:
		return checkup.OK("the user may lock, fence and prune"), nil
	case len(lacking) == 0:
		return checkup.OK("the user may lock and fence; pruning needs one who may also DELETE"), nil
	case lacking[0] == locks || lacking[0] == rows && c.sessions != nil && c.sessions.method == (rowMethod{}):
		return checkup.Failure(message+", which locks in this database and the trial of this check need", fix).SkipTrial().EndSurvey(), nil
	default:
		return checkup.Warning(message+", so transaction locks or the fence do not work", fix), nil
	}
}

func (c *checker) mayRun(ctx context.Context, statements ...string) (bool, error) {
	for _, s := range statements {
		_, err := c.pool.exec(ctx, "EXPLAIN "+s)
		if isDenied(err) {
			return false, nil
		}
		if err != nil {
			return false, err
		}
	}
	return true, nil
}

// triggers finds those of the locks by their effect, because the catalog hides them from a user
// without the right TRIGGER. Tokens that nobody uses do no harm to a name.
func (c *checker) triggers(ctx context.Context) (checkup.Answer, error) {
	if c.mustNotWrite {
		return checkup.Answer{}, nil
	}
	for range 2 { // the first may insert the row, and the second updates it
		_, err := c.issueTokens(ctx, c.pool, values{key: sqlkit.KeyOf(c.slot), name: c.slot, n: 1})
		message, fix := "a trigger on "+c.locks+" hides new tokens, so ", "find it with SHOW TRIGGERS, and drop it, unless an online schema change is running; an audit that relies on it then misses this table"
		switch {
		case errors.Is(err, errNoTokens) && c.sessions != nil:
			return checkup.Failure(message+"session locks, transaction locks and token sources fail", fix).SkipTrial(), nil
		case errors.Is(err, errNoTokens):
			return checkup.Warning(message+"a lease takes three round trips, and transaction locks and token sources fail", fix), nil
		case err != nil && ctx.Err() != nil: // the server counts a silent replica as connected
			return checkup.Answer{}, fmt.Errorf("%w while a write was waiting; the server's disk may be full, "+
				"or a semi-synchronous replica may have stopped answering%s",
				err, checkup.Steps("docs/mysql.md#a-missing-replica"))
		case err != nil:
			return checkup.Answer{}, err
		}
	}
	database, fences := c.inCatalog("EVENT_OBJECT_SCHEMA", "EVENT_OBJECT_TABLE", "fences")
	names, err := c.column(ctx, "SELECT TRIGGER_NAME FROM information_schema.TRIGGERS WHERE "+database+" AND "+fences+
		" AND ACTION_TIMING = 'BEFORE' AND EVENT_MANIPULATION = 'UPDATE' LIMIT 1")
	if err != nil {
		return checkup.Answer{}, err
	}
	if len(names) > 0 {
		return checkup.Unknown("if the trigger "+quoteName(names[0])+" changes the fence's row, Admit misses a read that came before it",
			"look up whether it sets a column; if so, drop it, unless an online schema change is running"), nil
	}
	return checkup.OK("no trigger hides tokens"), nil
}

// Check reads at most pruneSample rows, and warns if manyOldRows of them are old.
const (
	pruneSample = 10_000
	manyOldRows = 1000
)

func (c *checker) oldRows(ctx context.Context) (checkup.Answer, error) {
	var n int
	if err := c.pool.row(ctx, c.text(countOldSQL, values{limit: pruneSample}), &n); err != nil {
		return checkup.Answer{}, err
	}
	if n >= manyOldRows {
		return checkup.Warning(fmt.Sprintf("at least %d names have been unused for a week, and their rows fill the server", n),
			"run fencelock prune daily"), nil
	}
	return checkup.OK(fmt.Sprintf("%d names have been found unused for a week", n)), nil
}

func (c *checker) databases(ctx context.Context) (checkup.Answer, error) {
	named, prefix := splitTablePrefix(c.Set)
	if named != "" && c.sessions == nil {
		return checkup.OK("TablePrefix names the database"), nil
	}
	database, locks := c.inCatalog("TABLE_SCHEMA", "TABLE_NAME", "locks")
	others, err := c.column(ctx, "SELECT TABLE_SCHEMA FROM information_schema.TABLES WHERE NOT ("+database+") AND "+locks+" LIMIT 1")
	if err != nil {
		return checkup.Answer{}, err
	}
	if len(others) == 0 {
		return checkup.OK("the user sees the tables in one database only"), nil
	}
	message := "the database " + quoteName(others[0]) + " has the tables, too; "
	if c.sessions != nil {
		return checkup.Unknown(message+"session locks belong to the whole server, so its users block ours",
			"look up whether they have another prefix (fencelock.Prefix, or --prefix for the command)"), nil
	}
	return checkup.Unknown(message+"if your code switches with USE, each database has a holder of its own",
		fmt.Sprintf("look up whether it does; in Go, the option TablePrefix(%q) names the database", c.database+"."+prefix)), nil
}
