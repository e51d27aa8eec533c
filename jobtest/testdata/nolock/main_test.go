package main

import (
	"context"
	"os"
	"testing"

	goredis "github.com/redis/go-redis/v9"

	"github.com/fencelock/fencelock/jobtest"
)

// It fails on purpose; see story_test.go.
func TestIncrementWithoutALock(t *testing.T) {
	addr := os.Getenv("REDIS_ADDR")
	if addr == "" {
		t.Skip("needs REDIS_ADDR")
	}
	admin := goredis.NewClient(&goredis.Options{Addr: addr})
	reset := func() error { return admin.Set(t.Context(), "n", 0, 0).Err() }
	read := func() (int, error) { return admin.Get(t.Context(), "n").Int() }
	jobtest.Run(t, reset, read, func(ctx context.Context, p *jobtest.Process) error {
		client := goredis.NewClient(&goredis.Options{Addr: addr, Dialer: p.DialContext})
		defer client.Close()
		return increment(ctx, client)
	})
}
