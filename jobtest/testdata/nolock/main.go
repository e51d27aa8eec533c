package main

import (
	"context"

	goredis "github.com/redis/go-redis/v9"
)

func main() {}

func increment(ctx context.Context, client *goredis.Client) error {
	n, _ := client.Get(ctx, "n").Int()
	return client.Set(ctx, "n", n+1, 0).Err()
}
