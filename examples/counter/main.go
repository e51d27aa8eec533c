// Command counter is the program of the README. It adds 1 to a number in Redis. Run it on as many
// machines as you like, and pause any of them: no addition is lost.
package main

import (
	"context"
	"errors"
	"log"
	"os"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/redis"
	goredis "github.com/redis/go-redis/v9"
)

func main() {
	client := goredis.NewClient(&goredis.Options{Addr: os.Getenv("REDIS_ADDR")}) // default: localhost:6379
	locker, lockerErr := redis.New(client)
	fence, fenceErr := redis.NewFence(client)
	if err := errors.Join(lockerErr, fenceErr); err != nil {
		log.Fatal(err)
	}
	increment := func(ctx context.Context, token fencelock.Token) error { // ctx ends if the lock is lost
		if err := fence.Admit(ctx, "counter", token); err != nil { // shuts out all earlier holders
			return err
		}
		n, err := client.Get(ctx, "{counter}:value").Int()
		if err != nil && !errors.Is(err, goredis.Nil) {
			return err
		}
		return fence.Set(ctx, "counter", token, "{counter}:value", n+1) // refused after a later Admit
	}
	if err := fencelock.WithLock(context.Background(), locker, "counter", increment); err != nil {
		log.Fatal(err)
	}
}
