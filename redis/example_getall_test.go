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
func ExampleFence_GetAll() {
	client := goredis.NewClient(&goredis.Options{Addr: os.Getenv("REDIS_ADDR")})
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
	return fencelock.WithLocks(ctx, locker, keys, func(ctx context.Context, tokens []fencelock.Token) error {
		owners, err := fence.GetAll(ctx, keys, tokens, keys...)
		if err != nil {
			return err
		}
		for i, owner := range owners { // nil if the key is missing
			if owner != nil && owner != guest {
				return fmt.Errorf("seat %d is taken", seats[i])
			}
		}
		// The script looks again, because a failover can come between the read and the write.
		const write = `
			for _, key in ipairs(KEYS) do
				local owner = redis.call('GET', key)
				if owner and owner ~= ARGV[1] then return redis.error_reply('ERR a seat has been taken') end
			end
			for _, key in ipairs(KEYS) do redis.call('SET', key, ARGV[1]) end
			return 1`
		_, err = fence.DoAll(ctx, keys, tokens, write, keys, guest)
		return err
	})
}
