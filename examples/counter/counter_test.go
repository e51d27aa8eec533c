package main

import (
	"sync"
	"testing"

	"github.com/alicebob/miniredis/v2"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/test/testserver"
)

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
