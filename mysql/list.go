package mysql

import (
	"context"
	"database/sql"
	"encoding/hex"
	"iter"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/sqlkit"
)

// List yields the leases that are held and whose name begins with prefix. See [fencelock.Lister]. The
// table keeps 120 characters of Prefix and name, so a longer name is Shortened. List reads the whole
// table, 1,000 rows at a time, and locks no row.
//
// NewAdvisory and NewRow cannot list, because the server shows their locks only by a hash, and only
// to users with further rights.
func (l *Locker) List(ctx context.Context, prefix string) iter.Seq2[fencelock.Entry, error] {
	d, isLease := l.driver.(*leases)
	if !isLease {
		return lease.CannotList("the session locks of MySQL cannot be listed; ask for the status of one name, or " + sqlkit.UseLeases)
	}
	return l.engine.List(ctx, prefix, d.scan)
}

// listPage is how many rows a statement of List reads at most, whether they are held or not.
const listPage = 1000

// The statements of List. See statement for the placeholders and the conventions.
const (
	// pageEndSQL returns the last key of the page after $key, or no row if that page is not full.
	pageEndSQL statement = `SELECT lock_key FROM $locks WHERE lock_key > $key
ORDER BY lock_key LIMIT 1 OFFSET $limit`

	// pageSQL returns the leases after $key, up to the only one of $keys, whose label begins with
	// $label. Rows may have come since pageEndSQL, so its limit must never be reached.
	pageSQL statement = `SELECT lock_key, name, lease_token, expires_at - ` + clock + `, ttl,
 holder, LENGTH(queue) DIV 33
FROM $locks WHERE lock_key > $key AND lock_key <= $keys AND owner IS NOT NULL
 AND expires_at > ` + clock + ` AND LOCATE($label, CAST(name AS BINARY)) = 1
LIMIT 2147483647`
)

// scan implements lease.Scan. It holds no connection while it yields.
func (d *leases) scan(ctx context.Context, keyPrefix string) iter.Seq2[fencelock.Entry, error] {
	return func(yield func(fencelock.Entry, error) bool) {
		var last sqlkit.Key
		for i := range last {
			last[i] = 0xff
		}
		for after := (sqlkit.Key{}); after != last; {
			ends, err := d.keys(ctx, d.text(pageEndSQL, values{key: after, limit: listPage - 1}))
			end := append(ends, last)[0]
			var entries []fencelock.Entry
			if err == nil {
				entries, err = d.page(ctx, after, end, keyPrefix)
			}
			if err != nil {
				yield(fencelock.Entry{}, err)
				return
			}
			for _, e := range entries {
				if !yield(e, nil) {
					return
				}
			}
			after = end
		}
	}
}

func (d *leases) page(ctx context.Context, after, end sqlkit.Key, keyPrefix string) (entries []fencelock.Entry, err error) {
	text := d.text(pageSQL, values{key: after, keys: []sqlkit.Key{end}, label: sqlkit.LabelPrefix(keyPrefix)})
	err = d.pool.run(ctx, func(q querier) error {
		entries = nil
		return eachRow(ctx, q, text, func(rows *sql.Rows) error {
			var key, label string
			var left, ttl int64
			e := fencelock.Entry{Held: true}
			if scanErr := rows.Scan(&key, &label, &e.Token, &left, &ttl, &e.Holder, &e.Waiters); scanErr != nil {
				return scanErr
			}
			if ttl > 0 { // more is left only if the server's clock was set back
				left = min(left, ttl)
			}
			e.Since, e.For = time.UnixMicro(int64(e.Token)), time.Duration(left)*time.Microsecond
			var matches bool
			if e.Name, e.Shortened, matches = sqlkit.FromLabel(label, hex.EncodeToString([]byte(key)), keyPrefix); matches {
				entries = append(entries, e)
			}
			return nil
		})
	})
	return entries, err
}
