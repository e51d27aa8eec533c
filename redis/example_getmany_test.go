package redis_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"

	goredis "github.com/redis/go-redis/v9"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/redis"
)

// A guest books several seats, all or none. One round trip admits the tokens of all seats and reads
// them, and one more writes them. The hash tag {hall} keeps all seats on one shard of a cluster.
func ExampleTx_GetMany() {
	client := redis.NewClient(&goredis.Options{Addr: os.Getenv("REDIS_ADDR")})
	defer client.Close()
	locker, lockerErr := redis.New(client)
	fence, fenceErr := redis.NewFence(client)
	if err := errors.Join(lockerErr, fenceErr); err != nil {
		log.Fatal(err)
	}
	defer locker.Close(context.Background())
	if err := book(context.Background(), locker, fence, "Ada", 11, 12); err != nil {
		log.Print(err)
	}
}

func book(
	ctx context.Context, locker fencelock.Locker, fence *redis.Fence, guest string, seats ...int,
) error {
	var keys []string // each key is also the name of its lock
	for _, seat := range seats {
		keys = append(keys, fmt.Sprint("{hall}:seat:", seat))
	}
	take := func(tx *redis.Tx) error {
		for i, owner := range tx.GetMany(keys...) {
			switch err := owner.Err(); {
			case errors.Is(err, goredis.Nil):
				tx.Set(keys[i], guest, 0)
			case err != nil:
				return err
			case owner.Val() != guest:
				return fmt.Errorf("seat %d is taken", seats[i])
			}
		}
		return nil
	}
	return fencelock.WithLocks(ctx, locker, keys,
		func(ctx context.Context, tokens []fencelock.Token) error {
			return fence.UpdateAll(ctx, keys, tokens, take)
		})
}
