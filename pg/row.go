package pg

import (
	"context"
	"encoding/hex"
	"errors"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/backoff"
	"github.com/fencelock/fencelock/internal/pgstore"
	"github.com/fencelock/fencelock/internal/sqlkit"
)

// NewRow returns a Locker whose locks are rows of the table fencelock_rows, locked FOR UPDATE by a transaction that
// stays open while the lock is held. Use it if other programs must see or respect the lock as a row lock. Otherwise,
// use [NewAdvisory], which does the same at a lower price.
//
// What NewAdvisory says about connections, the TTL, the order, MinHold and poolers is also true here. As long as a
// transaction is open, VACUUM cannot remove rows that were deleted after it began. So hold these locks for seconds or
// minutes, not for hours. A new logical replication slot also waits for them, and so does CREATE
// SUBSCRIPTION.
func NewRow(pool *pgxpool.Pool, opts ...fencelock.Option) (*Locker, error) {
	return newSessions(rowLock, pool, opts)
}

// lockRowScript creates the row if it is missing, and locks it in a transaction that stays open. It is
// for the simple protocol, which leaves no portal. The snapshot of a portal would keep CREATE INDEX
// CONCURRENTLY waiting as long as the lock is held. {key} and {label} are hexadecimal.
const lockRowScript = `
BEGIN; SET LOCAL lock_timeout = '2s';
INSERT INTO fencelock_rows (key, name) SELECT decode('{key}', 'hex'), convert_from(decode('{label}', 'hex'), 'UTF8')
WHERE NOT EXISTS (SELECT FROM fencelock_rows WHERE key = decode('{key}', 'hex')) AND ` + pgstore.Lazily + `
ON CONFLICT (key) DO NOTHING;
COMMIT;
BEGIN; SET LOCAL lock_timeout = '2s';
SELECT FROM fencelock_rows WHERE key = decode('{key}', 'hex') FOR UPDATE`

var errRowDeleted = errors.New("the row of this lock in the table fencelock_rows disappears as soon as it is created; find out who deletes it")

// lockRow locks the row of a key after the session has got the advisory lock, which decides about the order and excludes
// other Lockers. So only another program can have the row. It returns when the last request was sent.
func (s *lockSession) lockRow(ctx context.Context, t *pgstore.Tables, key string, wait bool) (sent time.Time, err error) {
	literals := strings.NewReplacer("'{key}'", "'"+pgstore.HexKey(key)+"'", "'{label}'", "'"+hex.EncodeToString([]byte(sqlkit.Label(key)))+"'")
	script := literals.Replace(t.SQL(lockRowScript))
	if !wait {
		script += " NOWAIT"
	}
	once := func() error {
		if failure := rollback(ctx, s.c); failure != nil {
			return failure
		}
		sent = time.Now()
		results, failure := s.c.PgConn().Exec(ctx, script).ReadAll()
		if failure == nil && len(results[len(results)-1].Rows) != 1 {
			return errRowDeleted // by Prune, for example
		}
		return failure
	}
	for {
		s.answered()
		err = sqlkit.Retry(ctx, func(err error) bool { return errors.Is(err, errRowDeleted) }, once)
		if !pgstore.IsTimeout(err) {
			return sent, err
		}
		if !wait {
			return sent, &fencelock.HeldError{}
		}
		if err = backoff.Sleep(ctx, 10*time.Millisecond); err != nil {
			return sent, err
		}
	}
}

var errNoTransaction = errors.New("the transaction that held the lock has ended")

// hasRow reports whether the transaction that locks the row is still open.
func (s *lockSession) hasRow() bool { return s.c.PgConn().TxStatus() == 'T' }
