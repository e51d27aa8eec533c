package mysql_test

import (
	"context"
	"database/sql"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/mysql"
)

// guard calls add for an account while nobody else does, and commits.
type guard func(ctx context.Context, db *sql.DB, name string, add func(*sql.Tx) error) error

var (
	byTxLock = byTxLockAt(sql.LevelReadCommitted)
	byFence  = byFenceAt(sql.LevelReadCommitted)
)

func byTxLockAt(level sql.IsolationLevel) guard { return byTxLockDeclaring(level, level) }

func byTxLockDeclaring(level, declared sql.IsolationLevel) guard {
	return func(ctx context.Context, db *sql.DB, name string, add func(*sql.Tx) error) error {
		return inTxAt(ctx, db, level, func(tx *sql.Tx) error {
			token, err := mysql.TxLock(ctx, tx, name, mysql.Isolation(declared))
			if err != nil {
				return err
			}
			if token < 1 {
				return fmt.Errorf("TxLock returned %d without an error", token)
			}
			return add(tx)
		})
	}
}

// byFenceAt relies on the lock of the fence's row alone.
func byFenceAt(level sql.IsolationLevel) guard {
	return func(ctx context.Context, db *sql.DB, name string, add func(*sql.Tx) error) error {
		return guardByAdmitAt(level)(ctx, db, name, 7, add)
	}
}

// byLocker uses no fence, which would hide a second holder, and a Locker for each call, so that the
// calls meet at the server.
func byLocker(style constructor) guard {
	return func(ctx context.Context, db *sql.DB, name string, add func(*sql.Tx) error) error {
		l, err := style(db)
		if err != nil {
			return err
		}
		defer l.Close(ctx)
		return fencelock.WithLock(ctx, l, name, func(ctx context.Context, _ fencelock.Token) error {
			return inTx(ctx, db, add)
		})
	}
}

var guards = map[string]guard{
	"TxLock": byTxLock, "fence": byFence, "WithFence": byWithFence,
	"lease": byLocker(mysql.NewLease), "advisory": byLocker(mysql.NewAdvisory), "row": byLocker(mysql.NewRow),
}

var lastAccount atomic.Int64

// addAtOnce lets three callers read, add to and write each of some accounts whose names are new, and
// then again, when they are known. Every addition must succeed and count.
func addAtOnce(t *testing.T, s *testserver.MySQL, db *sql.DB, g guard, accounts int64) {
	const callers = 3
	last := lastAccount.Add(accounts)
	first := last - accounts + 1
	s.Exec("CREATE TABLE IF NOT EXISTS accounts (id BIGINT PRIMARY KEY, n INT NOT NULL) ENGINE = InnoDB")
	var rows []string
	for id := first; id <= last; id++ {
		rows = append(rows, fmt.Sprintf("(%d, 0)", id))
	}
	require.NoError(t, inTx(long(t), db, func(tx *sql.Tx) error {
		_, err := tx.Exec("INSERT INTO accounts VALUES " + strings.Join(rows, ","))
		return err
	}))
	for round := int64(1); round <= 2; round++ {
		var all sync.WaitGroup
		start := make(chan struct{})
		for i := range accounts * callers {
			id := first + i%accounts
			all.Go(func() {
				<-start
				assert.NoError(t, g(long(t), db, fmt.Sprint("account/", id), func(tx *sql.Tx) error {
					var n int
					if err := tx.QueryRow(fmt.Sprint("SELECT n FROM accounts WHERE id = ", id, " LIMIT 1")).Scan(&n); err != nil {
						return err
					}
					_, err := tx.Exec(fmt.Sprint("UPDATE accounts SET n = ", n+1, " WHERE id = ", id))
					return err
				}))
			})
		}
		close(start)
		all.Wait()
		require.Equal(t, fmt.Sprint(round*accounts*callers), s.Strings("SELECT SUM(n) FROM accounts WHERE id BETWEEN ? AND ?", first, last)[0])
	}
}

func TestNoUpdateIsLostOnNewNames(t *testing.T) {
	t.Parallel()
	for what, g := range guards {
		t.Run(what, func(t *testing.T) {
			s := database(t)
			db := dial(t, s.DSN())
			for round := range 5 {
				if round == 0 || !testing.Short() {
					addAtOnce(t, s, db, g, 8)
				}
				if what == "TxLock" { // READ COMMITTED has no gap locks, in which new names could deadlock
					addAtOnce(t, s, db, byTxLockDeclaring(sql.LevelRepeatableRead, sql.LevelReadCommitted), 8)
				}
			}
		})
	}
}

func TestTokensOfNewNamesAreUnique(t *testing.T) {
	t.Parallel()
	db := dial(t, database(t).DSN())
	optimistic, err := mysql.NewOptimisticTokens(db)
	require.NoError(t, err)
	sources := []*mysql.Tokens{newTokens(t, db), newTokens(t, db), optimistic, optimistic}
	var seen sync.Map
	for round := range 5 {
		var all sync.WaitGroup
		for i := range 6 * len(sources) {
			name := fmt.Sprint(round, "/", i/len(sources))
			all.Go(func() {
				token, nextErr := sources[i%len(sources)].Next(long(t), name)
				assert.NoError(t, nextErr)
				assert.Positive(t, token)
				_, twice := seen.LoadOrStore(fmt.Sprint(name, " ", token), true)
				assert.False(t, twice, "%s has got %d twice", name, token)
			})
		}
		all.Wait()
	}
}

// The first TxLock must not hide a later commit. Otherwise the last item is sold twice.
func TestTxLockOnANewNameThenOnAHeldOneReadsTheNewest(t *testing.T) {
	t.Parallel()
	s := database(t)
	db := dial(t, s.DSN())
	s.Exec("CREATE TABLE stock (n INT NOT NULL) ENGINE = InnoDB SELECT 1 AS n")
	require.NoError(t, byTxLock(long(t), db, "item", func(*sql.Tx) error { return nil }))

	first, second := beginToLock(t, db), beginToLock(t, db)
	txLock(t, first, "item")
	txLock(t, second, "order/8812")
	_, err := first.Exec("UPDATE stock SET n = 0")
	require.NoError(t, err)
	require.NoError(t, first.Commit())
	txLock(t, second, "item")
	var left int
	require.NoError(t, second.QueryRow("SELECT n FROM stock").Scan(&left))
	require.Zero(t, left)
}

// In an empty table, a gap lock would cover every other name.
func TestANewNameBlocksNoOtherName(t *testing.T) {
	t.Parallel()
	s := database(t)
	db := dial(t, s.DSN(), params("innodb_lock_wait_timeout=1"))
	tx := beginToLock(t, db)
	txLock(t, tx, t.Name())
	require.NoError(t, admitIn(long(t), tx, t.Name(), 1))
	held := acquire(t, open(t, mysql.NewRow, db), t.Name()+" row")
	for i := range 4 {
		name := fmt.Sprint(t.Name(), i)
		other := beginToLock(t, db)
		txLock(t, other, name)
		require.NoError(t, admitIn(long(t), other, name, 1))
		for style, create := range styles {
			cycle(t, open(t, create, db), name+style)
		}
	}
	release(t, held)
}

// The row of a new name is not committed while its first TxLock lasts.
func TestTxLockOnANewNameIsSeen(t *testing.T) {
	t.Parallel()
	db := dial(t, database(t).DSN())
	txLock(t, beginToLock(t, db), t.Name())
	l := open(t, mysql.NewRow, db)
	status, err := l.Status(long(t), t.Name())
	require.NoError(t, err)
	require.Equal(t, fencelock.Status{Held: true, Waiters: -1}, status)
	_, err = l.TryAcquire(long(t), t.Name())
	require.ErrorIs(t, err, fencelock.ErrHeld)
}

func TestANewNameCostsNoMoreRoundTrips(t *testing.T) {
	t.Parallel()
	s := database(t)
	locker := func(style constructor, opts ...fencelock.Option) func(*sql.DB) func(string) {
		return func(db *sql.DB) func(string) {
			l := open(t, style, db, fencelock.TTL(time.Hour))
			return func(name string) { cycle(t, l, name, opts...) }
		}
	}
	source := func(create func(*sql.DB, ...fencelock.Option) (*mysql.Tokens, error)) func(*sql.DB) func(string) {
		return func(db *sql.DB) func(string) {
			tokens, err := create(db)
			require.NoError(t, err)
			return func(name string) {
				_, err = tokens.Next(long(t), name)
				require.NoError(t, err)
			}
		}
	}
	guarded := func(g guard) func(*sql.DB) func(string) {
		return func(db *sql.DB) func(string) {
			return func(name string) { require.NoError(t, g(long(t), db, name, func(*sql.Tx) error { return nil })) }
		}
	}
	for _, c := range []struct {
		what           string
		onNew, onKnown int64 // with the release, or with BeginTx as one and COMMIT
		open           func(*sql.DB) func(name string)
	}{
		{"lease", 2, 2, locker(mysql.NewLease)},
		{"lease with MinToken", 2, 2, locker(mysql.NewLease, fencelock.MinToken(5))},
		{"advisory", 3, 3, locker(mysql.NewAdvisory)},
		{"row", 7, 7, locker(mysql.NewRow)}, // and a ping, which is not counted
		{"tokens", 1, 1, source(mysql.NewTokens)},
		{"optimistic tokens", 2, 2, source(mysql.NewOptimisticTokens)},
		{"TxLock", 5, 7, guarded(byTxLock)},
		{"fence", 3, 5, guarded(byFence)},
		{"WithFence", 7, 7, guarded(byWithFence)},
	} {
		db, sp := spyOn(t, s.DSN())
		db.SetConnMaxIdleTime(0)
		use, name := c.open(db), t.Name()+c.what
		use(name + " first") // opens connections and prepares statements
		var sent atomic.Int64
		sp.set(func(_ *spyConn, text string, send func() error) error {
			if !strings.Contains(text, "@@global.read_only") { // sessions also ping by the clock
				sent.Add(1)
			}
			return send()
		})
		use(name)
		assert.Equal(t, c.onNew, sent.Swap(0), "%s on a new name", c.what)
		use(name)
		assert.Equal(t, c.onKnown, sent.Swap(0), "%s on a known name", c.what)
	}
}
