// Package buckets locks any number of orders with a fixed number of names, so that the records of
// locks and fences do not grow with the orders. See docs/fencing.md#a-fixed-number-of-names.
//
// Never delete a bucket's fence record yourself, because it protects all orders in that bucket.
// Sharded data in Redis needs the name of its bucket as its hash tag. If that changes your keys,
// move their data while all processes are stopped.
//
// Buckets have these costs:
//
//   - Jobs for unrelated orders wait for each other if the orders are in the same bucket.
//   - TryAcquire and Wait(0) skip a job while another order holds the bucket. MinHold keeps the
//     whole bucket locked, so it makes them skip more jobs.
//   - A job that locks two orders can meet one name twice. A nested WithLock then returns an error,
//     and so does WithLocks. Remove duplicate names, and take the rest with one WithLocks.
package buckets

import (
	"context"
	"errors"
	"fmt"

	goredis "github.com/redis/go-redis/v9"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/redis"
)

// bucket returns the name of the lock and of the fence for an order.
func bucket(order uint64) string { return fmt.Sprint("order-bucket/", order%4096) }

// totalKey returns the Redis key of an order's total. Its hash tag is the name of the fence.
func totalKey(order uint64) string { return fmt.Sprintf("{%s}:%d:total", bucket(order), order) }

// add adds an amount to the total of an order.
func add(ctx context.Context, locker fencelock.Locker, fence *redis.Fence, order uint64, amount int) error {
	name, key := bucket(order), totalKey(order)
	return fencelock.WithLock(ctx, locker, name, func(ctx context.Context, token fencelock.Token) error {
		total, err := fence.Get(ctx, name, token, key).Int()
		if err != nil && !errors.Is(err, goredis.Nil) {
			return err
		}
		return fence.Set(ctx, name, token, key, total+amount)
	})
}
