package backends

import (
	"context"
	"errors"

	goredis "github.com/redis/go-redis/v9"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/redis"
)

func (b *backend) countInRedis(fence *redis.Fence) {
	b.Increment = func(ctx context.Context, name string, t fencelock.Token) error {
		n, err := fence.Get(ctx, name, t, name+":count").Int()
		if err != nil && !errors.Is(err, goredis.Nil) {
			return err
		}
		return fence.Set(ctx, name, t, name+":count", n+1)
	}
}
