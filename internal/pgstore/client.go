package pgstore

import (
	"context"
	"errors"
	"strconv"
	"strings"

	"github.com/fencelock/fencelock/internal/sqlkit"
)

// Scanner is a row of a result.
type Scanner interface {
	Scan(dest ...any) error
}

// Querier runs statements, on a connection or in a transaction.
type Querier interface {
	// Query runs one statement and calls row for each row. It reads the whole reply, so it also
	// returns an error that occurs at the commit. Errors of the server have the method
	// SQLState() string.
	Query(ctx context.Context, sql string, args []any, row func(Scanner) error) error
}

// Conn is a connection that a Pool has lent. It is not in a transaction.
type Conn interface {
	Querier

	// Unprepared returns a Querier for the same connection that spends no round trip on preparing
	// a statement, if the client has such a mode.
	Unprepared() Querier

	// Exec runs statements without parameters.
	Exec(ctx context.Context, script string) error

	// Broken reports whether the connection has ended. The outcome of its last statement is then
	// unknown.
	Broken() bool

	// Release returns the connection to the pool. Discard does so, too, but makes sure that nobody
	// uses it again. Exactly one of them is called.
	Release()
	Discard()
}

// Pool is the user's pool of connections.
type Pool interface {
	Conn(ctx context.Context) (Conn, error)

	// Size returns how many connections are open.
	Size() int

	// MaxSize returns how many connections may be open, or 0 if there is no limit.
	MaxSize() int

	// IsClosed reports whether Conn has returned err because the user has closed the pool.
	IsClosed(err error) bool

	// SetsSearchPath reports whether the search_path of a connection may depend on the ctx that
	// was given to Conn.
	SetsSearchPath() bool
}

// ErrNoRows is the error of [QueryRow] for a statement that has returned no row.
var ErrNoRows = errors.New("the statement returned no row; look for a trigger, rule or policy on the tables of fencelock")

// QueryRow runs a statement that returns one row at most.
func QueryRow(ctx context.Context, q Querier, sql string, args []any, dest ...any) error {
	found := false
	err := q.Query(ctx, sql, args, func(row Scanner) error {
		found = true
		return row.Scan(dest...)
	})
	if err == nil && !found {
		return ErrNoRows
	}
	return err
}

// Run runs a statement and reports whether it has returned a row.
func Run(ctx context.Context, q Querier, sql string, args ...any) (found bool, err error) {
	err = q.Query(ctx, sql, args, func(Scanner) error {
		found = true
		return nil
	})
	return found && err == nil, err
}

// Key returns prefix + name as an argument for the column key.
func Key(key string) []byte {
	id := sqlkit.KeyOf(key)
	return id[:]
}

// HexKey is [Key] for a [List]. A statement reads it with decode(…, 'hex').
func HexKey(key string) string { return sqlkit.KeyOf(key).Hex() }

// quotedLabel is the label of a key for a [List]. A label is printable ASCII, which Go and an array
// literal quote alike.
func quotedLabel(key string) string { return strconv.Quote(sqlkit.Label(key)) }

// List returns an array literal with one element for each item. It adds no quotes.
func List[T any](items []T, element func(T) string) string {
	elements := make([]string, len(items))
	for i, item := range items {
		elements[i] = element(item)
	}
	return "{" + strings.Join(elements, ",") + "}"
}
