package pg_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/sqlkit"
	"github.com/fencelock/fencelock/pg"
)

// Several processes want the same names at the same time, first when the names have no row, and then
// again. Each adds to a counter of the name in two steps, so two holders would lose an update.
func TestContentionLosesNoUpdate(t *testing.T) {
	t.Parallel()
	const processes, names = 4, 8
	type section func(ctx context.Context, name string, f func(fencelock.Token)) error
	kinds := map[string]func(*testing.T, *pgxpool.Pool) section{
		"TxLock": func(_ *testing.T, pool *pgxpool.Pool) section {
			return func(ctx context.Context, name string, f func(fencelock.Token)) error {
				return sqlkit.Retry(ctx, isSerializationFailure, func() error {
					return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
						token, err := pg.TxLock(ctx, tx, name)
						if err == nil {
							f(fencelock.Token(token))
						}
						return err
					})
				})
			}
		},
	}
	for style := range styles {
		kinds[style] = func(t *testing.T, pool *pgxpool.Pool) section {
			l := locker(t, style, pool)
			return func(ctx context.Context, name string, f func(fencelock.Token)) error {
				return fencelock.WithLock(ctx, l, name, func(_ context.Context, token fencelock.Token) error {
					f(token)
					return nil
				})
			}
		}
	}
	db := database(t)
	for kind, create := range kinds {
		t.Run(kind, func(t *testing.T) {
			var sections []section
			for _, level := range [processes]string{"read committed", "read committed", "repeatable read", "serializable"} {
				sections = append(sections, create(t, connect(t, db.URL(), param("default_transaction_isolation", level))))
			}
			for i := range names {
				var sum, last atomic.Int64
				for range 2 {
					var all sync.WaitGroup
					for _, with := range sections {
						all.Go(func() {
							assert.NoError(t, with(long(t), fmt.Sprint(kind, i), func(token fencelock.Token) {
								assert.Greater(t, int64(token), last.Swap(int64(token)))
								before := sum.Load()
								time.Sleep(time.Millisecond)
								sum.Store(before + 1)
							}))
						})
					}
					all.Wait()
				}
				require.EqualValues(t, 2*processes, sum.Load())
			}
		})
	}
}

func isSerializationFailure(err error) bool {
	var e *pgconn.PgError
	return errors.As(err, &e) && e.Code == "40001"
}

// The first transactions on new names keep no other new name waiting.
func TestANewNameBlocksNoOther(t *testing.T) {
	t.Parallel()
	pool := connect(t, database(t).URL())
	tx := begin(t, pool)
	_, err := pg.TxLock(long(t), tx, "first")
	require.NoError(t, err)
	require.NoError(t, newFence(t, tx).Admit(long(t), "first", 1))
	for style := range styles {
		cycle(t, locker(t, style, pool), style)
	}
	_, err = pg.TxLock(long(t), begin(t, pool), "second")
	require.NoError(t, err)
	require.NoError(t, admits(t, pool, 1, false))
}

// An uncontended lock costs the same on a new name as on a known one.
func TestRoundTripsOfAnUncontendedLock(t *testing.T) {
	t.Parallel()
	db := database(t)
	db.Exec("INSERT INTO fencelock_epoch VALUES (true, 0, $1)", time.Now().Add(time.Hour).UnixMicro()) // no raise is due
	for style, want := range map[string]int{"lease": 1, "advisory": 1, "row": 2} {
		var w wire
		l := locker(t, style, connect(t, db.URL(), w.tap), fencelock.TTL(time.Hour))
		cycle(t, l, style) // opens the connection
		for _, name := range []string{style, style + " new"} {
			w.reset(nil)
			lock := acquire(t, l, name)
			require.Equal(t, want, w.reset(nil), name)
			release(t, lock)
		}
	}
}
