package main

import (
	"os"
	"sync"
	"testing"

	"github.com/alicebob/miniredis/v2"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/examples/internal/pagetest"
	"github.com/fencelock/fencelock/internal/testserver"
)

func startRedis(t *testing.T) (addr string) { return testserver.StartRedis(t).Addr() }

// The failure in the README names lines of main.go, and a reader counts them in the listing.
func TestTheREADMEShowsTheWholeProgram(t *testing.T) {
	program, err := os.ReadFile("main.go")
	require.NoError(t, err)
	page, err := os.ReadFile("../../README.md")
	require.NoError(t, err)
	require.Contains(t, string(page), "```go\n"+string(program)+"```\n")
}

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
