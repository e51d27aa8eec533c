package main

import (
	"context"
	"sync"
	"testing"

	"github.com/alicebob/miniredis/v2"
	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/examples/internal/pagetest"
	"github.com/fencelock/fencelock/internal/testserver"
	"github.com/fencelock/fencelock/jobtest"
)

func TestIncrement(t *testing.T) {
	addr := startRedis(t) // a server that is only for tests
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

func startRedis(t *testing.T) (addr string) { return testserver.StartRedis(t).Addr() }

func TestTheREADMEShowsARealFailure(t *testing.T) {
	pagetest.RequireFailure(t, "../../README.md", "TestIncrement", pagetest.Mistake{
		File:  "main.go",
		Right: "fence.Set(ctx, name, token, key, n+1)",
		Wrong: "client.Set(ctx, key, n+1, 0).Err()",
	})
}

func TestNoAdditionIsLost(t *testing.T) {
	server := testserver.StartRedis(t)
	t.Setenv("REDIS_ADDR", server.Addr())
	var machines sync.WaitGroup
	for range 20 {
		machines.Go(main)
	}
	machines.Wait()
	require.Equal(t, "20", server.Do("GET", "counter"))
}

// People test such programs on miniredis, which has its own implementation of Lua.
func TestItRunsOnMiniredis(t *testing.T) {
	server := miniredis.RunT(t)
	t.Setenv("REDIS_ADDR", server.Addr())
	main() // the key is missing
	main()
	server.CheckGet(t, "counter", "2")
}
