package sql

import (
	"context"
	"database/sql"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/examples/internal/recipetest"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/mem"
)

// cartJob adds an item to cart 7.
type cartJob func(context.Context, fencelock.Locker, priceService) error

// cartListings return each listing with WithFence, on a new database. It has no cart, unless the
// listing needs one.
var cartListings = map[string]func(*testing.T) (*sql.DB, cartJob){
	"README": func(t *testing.T) (*sql.DB, cartJob) {
		pool, db := openPostgres(t)
		execute(t, db, "INSERT INTO carts VALUES (7, 0)")
		return db, func(ctx context.Context, locker fencelock.Locker, ask priceService) error {
			return addItem(ctx, pool, locker, 7, ask)
		}
	},
	"pg": func(t *testing.T) (*sql.DB, cartJob) {
		pool, db := openPostgres(t)
		return db, func(ctx context.Context, locker fencelock.Locker, ask priceService) error {
			return addToCart(ctx, pool, locker, 7, ask)
		}
	},
	"mysql": func(t *testing.T) (*sql.DB, cartJob) {
		db := openMySQLPage(t)
		return db, func(ctx context.Context, locker fencelock.Locker, ask priceService) error {
			return addToCartMySQL(ctx, db, locker, 7, ask)
		}
	},
}

func costs(price int64) priceService {
	return func(context.Context, int64) (int64, error) { return price, nil }
}

func memLocker(t *testing.T, server *mem.Server, ttl time.Duration) *mem.Locker {
	locker, err := mem.New(server, fencelock.TTL(ttl))
	return testlock.Open(t, locker, err)
}

// impatient overrides the Wait of a job.
type impatient struct{ fencelock.Locker }

func (l impatient) Acquire(ctx context.Context, name string, opts ...fencelock.Option) (fencelock.Lock, error) {
	return l.Locker.Acquire(ctx, name, append(opts, fencelock.Wait(0))...)
}

// The fence alone would keep the total right, too, but it would fail the jobs.
func TestJobsOnOneCartWaitForEachOther(t *testing.T) {
	t.Parallel()
	for name, open := range cartListings {
		t.Run(name, func(t *testing.T) {
			ctx, server := testlock.Long(t), mem.NewServer()
			db, add := open(t)
			other := impatient{memLocker(t, server, time.Hour)}
			require.NoError(t, add(ctx, memLocker(t, server, time.Hour), func(context.Context, int64) (int64, error) {
				require.ErrorIs(t, add(ctx, other, costs(1)), fencelock.ErrHeld)
				return 10, nil
			}))
			require.NoError(t, add(ctx, other, costs(1)))
			require.Equal(t, 11, queryInt(t, db, "SELECT total FROM carts"))
		})
	}
}

func TestAddingToACartSurvivesFaults(t *testing.T) {
	t.Parallel()
	for name, open := range cartListings {
		t.Run(name, func(t *testing.T) {
			recipetest.CheckFaults(t, func(t *testing.T) recipetest.Wrapper {
				db, add := open(t)
				server := mem.NewServer()
				locker := memLocker(t, server, 6*time.Second) // notices a loss sooner
				return recipetest.Wrapper{
					Call: func(ctx context.Context, work recipetest.Work) error {
						return add(ctx, locker, func(ctx context.Context, _ int64) (int64, error) { return 1, work(ctx) })
					},
					Results: func() int { return queryInt(t, db, "SELECT COALESCE(MAX(total), 0) FROM carts") },
					Lose:    func() { server.Expire("carts/7") },
				}
			})
		})
	}
}
