package mysql

import (
	"embed"
	"encoding/hex"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/sqlkit"
	"github.com/fencelock/fencelock/internal/sqllease"
)

// The statements are in the files *.sql. Some placeholders in them are filled in for each call:
//
//	$locks $rows $fences  tables
//	$key $keys $name      of locks
//	$attempt $queueid     of a lease
//	$ttl                  of a lease, in microseconds
//	$holder               describes the process
//	$locker               the session for which tokens are issued, or ''
//	$lockname             the name of the GET_LOCK that a session takes
//	$min $n               the tokens must be greater than $min, and there should be $n
//	$may                  whether such tokens can be issued
//	$token $strict        for a fence: the token that is presented, and whether it may write only once
//
// The others are parts that several statements share. $clock is the server's clock in microseconds, in UTC whatever the
// session's time zone is. It has the same value everywhere in a statement. $first and $last are the tokens to be issued,
// and $start is the only one if the name has no counter yet.
//
// A statement that changes a row says so by LAST_INSERT_ID(…). There it also returns the tokens, in one number: the last
// token and, in the low 12 bits, how many come before it. No expression reads a column that was assigned before it,
// because the sql_mode of MariaDB decides whether it would see the old or the new value.
//
//go:embed *.sql
var files embed.FS

const (
	clock = "TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6))"
	last  = "(GREATEST(token, $min, " + clock + " - 1) + 1)"
	first = "(GREATEST(token, $min, " + clock + " - IF(token = 0, 1, $n)) + 1)"
	start = "(GREATEST($min, " + clock + " - 1) + 1)"
	isOld = "(owner IS NULL OR expires_at <= " + clock + ") AND GREATEST(token, expires_at) < " + clock + " - "
)

var parts = strings.NewReplacer("$clock", clock, "$last", last, "$first", first, "$start", start, "$isold", isOld+strconv.FormatInt(week, 10),
	"$reserve", strconv.FormatInt(sqllease.Reserve.Microseconds(), 10))

var (
	// The lease.
	takeSQL           = statement("take")
	createSQL         = statement("create")
	enqueueSQL        = statement("enqueue")
	readSQL           = statement("read")
	renewSQL          = statement("renew")
	releaseSQL        = statement("release")
	keepSQL           = statement("keep")
	cancelSQL         = statement("cancel")
	shortenSQL        = statement("shorten")
	heldSQL           = statement("held")
	unlockedLeasesSQL = statement("unlocked_leases")

	// The counter of tokens.
	counterSQL  = statement("counter")
	holderSQL   = statement("holder")
	issueSQL    = statement("issue")
	issueNewSQL = statement("issue_new")
	setSQL      = statement("set")
	setNewSQL   = statement("set_new")

	// Locked rows and fences.
	rowSQL      = statement("row")
	enterSQL    = statement("enter")
	snapshotSQL = statement("snapshot")
	admitSQL    = statement("admit")

	// Prune.
	oldSQL          = statement("old")
	pruneSQL        = statement("prune")
	idleSQL         = statement("idle")
	unlockedSQL     = statement("unlocked")
	lockUnlockedSQL = statement("lock_unlocked")
	pruneRowsSQL    = statement("prune_rows")
)

// statement returns the statement in a file, without the comment above it.
func statement(name string) string {
	b, err := files.ReadFile(name + ".sql")
	if err != nil {
		panic("fencelock: mysql: there is no file with the statement " + name)
	}
	text := strings.TrimSpace(string(b))
	for strings.HasPrefix(text, "--") {
		_, text, _ = strings.Cut(text, "\n")
	}
	return parts.Replace(text)
}

// maxBlock is as many tokens as fit into the low bits of the result of a statement.
const maxBlock = 1 << 12

// maxToken is the greatest token that fits into the rest of that result. The clock
// is there in the year 2112.
const maxToken = 1<<52 - 1

// The condition under which a token can be issued, and one above $min.
var (
	mayAny   = fmt.Sprintf("token < %d", maxToken-1)
	mayAbove = fmt.Sprintf("$min <= GREATEST(token, %s) + %d AND GREATEST(token, $min) < %d", clock, sqlkit.Day, maxToken-1)
)

// values fill a statement in.
type values struct {
	key      sqlkit.Key
	name     string // prefix + name
	attempt  string
	queueID  string
	holder   string
	ttl      time.Duration
	locker   string
	lockName string
	min      fencelock.Token
	n        int
	token    fencelock.Token
	strict   bool
	keys     []sqlkit.Key
}

// text returns the statement with everything in its place.
func (t tables) text(statement string, v values) string {
	f := filler{tables: t, values: v}
	f.fill(statement)
	return string(f.text)
}

// prepared returns the statement to be prepared, with all that changes from one
// call to the next as arguments.
func (t tables) prepared(statement string, v values) (text string, args []any) {
	f := filler{tables: t, values: v, prepare: true}
	f.fill(statement)
	return string(f.text), f.args
}

// filler puts values in the places of their names.
type filler struct {
	tables
	values
	prepare bool
	text    []byte
	args    []any
}

func (f *filler) fill(statement string) {
	f.text = slices.Grow(f.text, 2*len(statement))
	for {
		text, rest, found := strings.Cut(statement, "$")
		f.text = append(f.text, text...)
		if !found {
			return
		}
		n := strings.IndexFunc(rest, func(r rune) bool { return r < 'a' || r > 'z' })
		if n < 0 {
			n = len(rest)
		}
		f.put(rest[:n])
		statement = rest[n:]
	}
}

// put appends what stands for a name.
func (f *filler) put(name string) {
	switch name {
	case "locks":
		f.text = append(f.text, f.locks...)
	case "rows":
		f.text = append(f.text, f.rows...)
	case "fences":
		f.text = append(f.text, f.fences...)
	case "key":
		if f.prepare { // as bytes it would be taken for text
			f.text = append(f.text, "UNHEX(?)"...)
			f.args = append(f.args, f.key.Hex())
		} else {
			f.text = append(f.text, literal(f.key)...)
		}
	case "keys":
		for i, k := range f.keys {
			if i > 0 {
				f.text = append(f.text, ',')
			}
			f.text = append(f.text, literal(k)...)
		}
	case "name":
		f.chars(sqlkit.Label(f.name))
	case "attempt":
		f.chars(f.attempt)
	case "locker":
		f.chars(f.locker)
	case "lockname":
		f.chars(f.lockName)
	case "queueid":
		f.chars(f.queueID)
	case "holder":
		if f.prepare {
			f.chars(f.holder)
		} else { // it need not be ASCII
			f.text = append(f.text, "x'"+hex.EncodeToString([]byte(f.holder))+"'"...)
		}
	case "ttl":
		f.digits(f.ttl.Microseconds())
	case "min":
		f.digits(int64(f.min))
	case "n":
		f.digits(int64(min(max(1, f.n), maxBlock)))
	case "token":
		f.digits(int64(f.token))
	case "strict":
		f.text = strconv.AppendBool(f.text, f.strict)
	case "may":
		if f.min == 0 {
			f.text = append(f.text, mayAny...)
		} else {
			f.fill(mayAbove)
		}
	default:
		panic("fencelock: mysql: a statement contains the unknown placeholder $" + name)
	}
}

func (f *filler) chars(s string) {
	if f.prepare {
		f.text, f.args = append(f.text, '?'), append(f.args, s)
	} else {
		f.text = append(f.text, ascii(s)...)
	}
}

func (f *filler) digits(n int64) {
	if f.prepare {
		f.text, f.args = append(f.text, '?'), append(f.args, n)
	} else {
		f.text = strconv.AppendInt(f.text, n, 10)
	}
}

func literal(k sqlkit.Key) string { return "x'" + k.Hex() + "'" }

// ascii is a string in SQL, safe and the same under every sql_mode.
func ascii(s string) string {
	if strings.Trim(s, "0123456789abcdef") == "" {
		return "'" + s + "'"
	}
	return "_ascii x'" + hex.EncodeToString([]byte(s)) + "'"
}
