package main

import (
	"context"
	"testing"

	"github.com/alicebob/miniredis/v2"
	"github.com/fencelock/fencelock/jobtest"
	goredis "github.com/redis/go-redis/v9"
)

func TestIncrement(t *testing.T) {
	addr := miniredis.RunT(t).Addr()
	admin := goredis.NewClient(&goredis.Options{Addr: addr})
	defer admin.Close()
	reset := func() error { return admin.Set(t.Context(), "counter", 0, 0).Err() }
	read := func() (int, error) { return admin.Get(t.Context(), "counter").Int() }
	jobtest.Run(t, reset, read, func(ctx context.Context, p *jobtest.Process) error {
		client := goredis.NewClient(&goredis.Options{Addr: addr, Dialer: p.DialContext})
		defer client.Close()
		return increment(ctx, client, p.Locker())
	})
}
