package pg_test

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/pg"
)

// trial is one run of an operation whose statements may fail.
type trial struct {
	*testing.T
	ctx    context.Context //nolint:containedctx // a trial is the arguments of one call
	name   string          // has no row yet
	faulty *pgxpool.Pool   // for the operation
	sound  *pgxpool.Pool   // for its preparation and for the checks
	others map[string]*pg.Locker
}

// own returns a Locker on the faulty pool. What it leaves behind does not expire during the test.
func (r trial) own(style string) *pg.Locker {
	return locker(r, style, r.faulty, fencelock.TTL(time.Hour))
}

// holds checks the result of an acquisition of a free name, and releases the lock.
func (r trial) holds(style string, lock fencelock.Lock, err error) error {
	if err != nil {
		require.NotErrorIs(r, err, fencelock.ErrHeld)
		return err
	}
	require.Positive(r, lock.Token())
	_, err = r.others[style].TryAcquire(r.ctx, r.name)
	require.ErrorIs(r, err, fencelock.ErrHeld, "two holders")
	if err = lock.Release(r.ctx); err == nil {
		require.Greater(r, cycle(r, r.others[style], r.name), lock.Token())
	}
	return err
}

// operations are the exported operations. Each returns the error of the operation, and checks the
// outcome if there is none.
func operations() map[string]func(trial) error {
	all := map[string]func(trial) error{
		"advisory/Shared": func(r trial) error {
			lock, err := r.own("advisory").Acquire(r.ctx, r.name, fencelock.Shared())
			return r.holds("advisory", lock, err)
		},
		"TxLock": func(r trial) error {
			var token pg.TxToken
			err := pgx.BeginFunc(r.ctx, r.faulty, func(tx pgx.Tx) (err error) {
				if token, err = pg.TxLock(r.ctx, tx, r.name); err == nil {
					require.Positive(r, token)
					_, refusal := r.others["advisory"].TryAcquire(r.ctx, r.name)
					require.ErrorIs(r, refusal, fencelock.ErrHeld)
				}
				return err
			})
			require.Greater(r, cycle(r, r.others["advisory"], r.name), fencelock.Token(token))
			return err
		},
		"Admit": func(r trial) error {
			err := inTxFence{r.faulty}.Admit(r.ctx, r.name, 5)
			if err == nil {
				require.ErrorIs(r, inTxFence{r.sound}.Admit(r.ctx, r.name, 4), fencelock.ErrStale)
			}
			return err
		},
		"Admit of a stale token": func(r trial) error {
			require.NoError(r, inTxFence{r.sound}.Admit(r.ctx, r.name, 5))
			err := inTxFence{r.faulty}.Admit(r.ctx, r.name, 4)
			require.Error(r, err)
			return unless(err, fencelock.ErrStale)
		},
		"Prune": func(r trial) error {
			_, err := r.sound.Exec(r.ctx, "INSERT INTO fencelock_locks (key, name) VALUES ($1, $2)", keyOf(r.name), r.name)
			require.NoError(r, err)
			if _, err = pg.Prune(r.ctx, r.faulty); err == nil {
				require.ErrorIs(r, r.sound.QueryRow(r.ctx, "SELECT FROM fencelock_locks WHERE name = $1", r.name).Scan(), pgx.ErrNoRows)
			}
			return err
		},
		"Migrate": func(r trial) error {
			prefix := "t" + rand.Text()[:8] + "_"
			createFormat1(r, r.sound, prefix)
			err := pg.Migrate(r.ctx, r.faulty, pg.TablePrefix(prefix))
			if err != nil {
				require.NoError(r, pg.Migrate(r.ctx, r.sound, pg.TablePrefix(prefix)), "after an interruption")
			}
			requireFormat1Kept(r, r.sound, prefix)
			return err
		},
	}
	for what, create := range tokenSources {
		all[what] = func(r trial) error {
			source, err := create(r.faulty)
			require.NoError(r, err)
			token, err := source.Next(r.ctx, r.name)
			if err == nil {
				require.Positive(r, token)
				require.Greater(r, cycle(r, r.others["lease"], r.name), token)
			}
			return err
		}
	}
	for style := range styles {
		all[style+"/TryAcquire"] = func(r trial) error {
			lock, err := r.own(style).TryAcquire(r.ctx, r.name)
			return r.holds(style, lock, err)
		}
		all[style+"/TryAny"] = func(r trial) error {
			lock, err := r.own(style).TryAny(r.ctx, r.name)
			return r.holds(style, lock, err)
		}
		all[style+"/refusal"] = func(r trial) error {
			defer release(r, acquire(r, r.others[style], r.name))
			_, err := r.own(style).TryAcquire(r.ctx, r.name)
			require.Error(r, err, "two holders")
			return unless(err, fencelock.ErrHeld)
		}
		all[style+"/hand-over"] = func(r trial) error {
			first, own, got := acquire(r, r.others[style], r.name), r.own(style), make(chan testlock.Result, 1)
			go func() {
				lock, err := own.Acquire(r.ctx, r.name)
				got <- testlock.Result{Lock: lock, Err: err}
			}()
			eventually(r, func() bool {
				s, err := r.others[style].Status(r.ctx, r.name)
				return len(got) > 0 || err == nil && s.Waiters > 0
			}, "it waits or has failed")
			early := len(got) > 0
			release(r, first)
			result := <-got
			require.False(r, early && result.Err == nil, "two holders")
			return r.holds(style, result.Lock, result.Err)
		}
		all[style+"/Status and Break"] = func(r trial) error {
			lock, own := acquire(r, r.others[style], r.name), r.own(style)
			defer lock.Release(r.ctx) // it may be broken
			s, err := own.Status(r.ctx, r.name)
			if err == nil {
				require.True(r, s.Held)
				err = own.Break(r.ctx, r.name, s.Token)
			}
			if err == nil {
				require.ErrorIs(r, lock.Release(r.ctx), fencelock.ErrLost)
			}
			return err
		}
	}
	return all
}

var tokenSources = map[string]func(*pgxpool.Pool, ...fencelock.Option) (*pg.Tokens, error){
	"NewTokens": pg.NewTokens, "NewOptimisticTokens": pg.NewOptimisticTokens,
}

func unless(err, expected error) error {
	if errors.Is(err, expected) {
		return nil
	}
	return err
}

// trials returns a function that runs an operation with the faults that decide chooses. It returns
// how many statements the operation has sent, and its error.
func trials(t *testing.T, db *testserver.Postgres, op func(trial) error) func(*testing.T, func(int, []byte) fault) (int, error) {
	var w wire
	faulty, sound, others := connect(t, db.URL(), w.tap, noCancel), connect(t, db.URL()), map[string]*pg.Locker{}
	for style := range styles {
		others[style] = locker(t, style, sound)
	}
	return func(t *testing.T, decide func(int, []byte) fault) (statements int, err error) {
		name := rand.Text()
		t.Run("operation", func(t *testing.T) { // closes the Lockers of the operation
			w.reset(decide)
			err = op(trial{t, long(t), name, faulty, sound, others})
			statements = w.reset(nil)
		})
		require.NotErrorIs(t, err, context.DeadlineExceeded, "a loop without a bound")
		for style, other := range others {
			if strings.Contains(t.Name(), style+"/") {
				lock, failure := other.Acquire(long(t), name)
				require.NoError(t, failure, "the lock was left behind")
				release(t, lock)
			}
		}
		return statements, err
	}
}

// The first statement of each operation fails, then the second, and so on. The result is an error or a
// correct outcome. With -short, each statement gets one of the three faults.
func TestEachStatementFailsInTurn(t *testing.T) {
	t.Parallel()
	db, faults := database(t), []fault{lostReply, diskFull, deadlock}
	for what, op := range operations() {
		t.Run(what, func(t *testing.T) {
			t.Parallel()
			run := trials(t, db, op)
			statements, err := run(t, nil)
			require.NoError(t, err)
			require.Positive(t, statements)
			for failing := 1; failing <= min(statements, 12); failing++ { // a waiter may poll for any time
				for i, f := range faults {
					if testing.Short() && i != (failing+len(what))%len(faults) {
						continue
					}
					t.Run(fmt.Sprint(failing, " ", f), func(t *testing.T) {
						_, _ = run(t, func(n int, _ []byte) fault {
							if n == failing {
								return f
							}
							return noFault
						})
					})
				}
			}
		})
	}
}

// A fault that we answer by trying again may never end. The operation must end nevertheless.
func TestRetriesHaveABound(t *testing.T) {
	t.Parallel()
	db, all := database(t), operations()
	for _, what := range []string{"lease/TryAcquire", "advisory/TryAcquire", "row/TryAny", "NewTokens", "NewOptimisticTokens", "Prune"} {
		t.Run(what, func(t *testing.T) {
			t.Parallel()
			run := trials(t, db, all[what])
			for _, f := range []fault{deadlock, timeout} {
				statements, err := run(t, func(int, []byte) fault { return f })
				require.ErrorContains(t, err, string(f))
				require.Less(t, statements, 100)
			}
		})
	}
}

// A trigger, a rule or a policy may make the server skip a write without an error.
func TestASkippedWriteIsNoSuccess(t *testing.T) {
	t.Parallel()
	db := database(t)
	pool := connect(t, db.URL())
	db.Exec(`CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
		CREATE TRIGGER audit BEFORE INSERT OR UPDATE ON fencelock_fences FOR EACH ROW EXECUTE FUNCTION audit();
		INSERT INTO fencelock_fences VALUES (sha256('fencelock/n'), 'by hand', 7, 0)`)
	require.ErrorIs(t, admits(t, pool, 6, false), fencelock.ErrStale, "a harmless trigger, and a row that was inserted by hand")
	require.NoError(t, admits(t, pool, 8, false))

	db.Exec(`CREATE OR REPLACE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
		CREATE TRIGGER audit BEFORE INSERT OR UPDATE ON fencelock_locks FOR EACH ROW EXECUTE FUNCTION audit()`)
	require.Error(t, admits(t, pool, 9, false))
	require.Error(t, inTxFence{pool}.Admit(long(t), "new", 9))
	for style := range styles {
		_, err := locker(t, style, pool).TryAcquire(long(t), "n")
		require.Error(t, err, style)
	}
	tokens, err := pg.NewTokens(pool)
	require.NoError(t, err)
	_, err = tokens.Next(long(t), "n")
	require.Error(t, err)
	_, err = pg.TxLock(long(t), begin(t, pool), "n")
	require.Error(t, err)
}
