// Package stock has the two jobs that docs/testing.md tests. Both change the stock of an item.
package stock

import (
	"context"
	"errors"
	"fmt"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/redis"
)

var errSoldOut = errors.New("the item is sold out")

// shop has the number of each item in a key such as stock:7, which must exist.
type shop struct {
	locker fencelock.Locker
	fence  *redis.Fence
}

func (s shop) sell(ctx context.Context, item int64) error {
	name, key := fmt.Sprint("items/", item), fmt.Sprint("stock:", item)
	sellOne := func(ctx context.Context, token fencelock.Token) error {
		n, err := s.fence.Get(ctx, name, token, key).Int()
		if err != nil {
			return err
		}
		if n == 0 {
			return errSoldOut
		}
		return s.fence.Set(ctx, name, token, key, n-1)
	}
	return fencelock.WithLock(ctx, s.locker, name, sellOne)
}

func (s shop) restock(ctx context.Context, item int64, delivered int) error {
	name, key := fmt.Sprint("items/", item), fmt.Sprint("stock:", item) // as in sell
	add := func(ctx context.Context, token fencelock.Token) error {
		n, err := s.fence.Get(ctx, name, token, key).Int()
		if err != nil {
			return err
		}
		return s.fence.Set(ctx, name, token, key, n+delivered)
	}
	return fencelock.WithLock(ctx, s.locker, name, add)
}
