package redis_test

import (
	"context"
	"errors"
	"log"
	"os"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/redis"
)

// A service has a name for each order, and its jobs take seconds. Each of its processes runs this
// loop in a goroutine, so the server keeps the records of about seven hours.
func ExampleFence_Prune() {
	client := redis.NewClient(&goredis.Options{Addr: os.Getenv("REDIS_ADDR")})
	defer client.Close()
	locker, lockerErr := redis.New(client)
	fence, fenceErr := redis.NewFence(client, redis.Prunable())
	if err := errors.Join(lockerErr, fenceErr); err != nil {
		log.Fatal(err)
	}
	defer locker.Close(context.Background())
	for range time.Tick(time.Minute) {
		if err := pruneHourly(context.Background(), locker, fence); err != nil {
			log.Print(err)
		}
	}
}

// pruneHourly does nothing if any process has begun to prune within the last hour. But while the
// server is full, every call prunes.
func pruneHourly(ctx context.Context, locker fencelock.Locker, fence *redis.Fence) error {
	const age = 6 * time.Hour
	err := fencelock.WithLock(ctx, locker, "prune", func(ctx context.Context, _ fencelock.Token) error {
		_, err := fence.Prune(ctx, age)
		return err
	}, fencelock.Wait(0), fencelock.MinHold(time.Hour))
	if errors.Is(err, fencelock.ErrHeld) {
		return nil
	}
	if goredis.HasErrorPrefix(err, "OOM") { // a full server refuses the lock, which only saves work
		_, err = fence.Prune(ctx, age)
	}
	return err
}
