package main

import (
	"os"
	"sync"
	"testing"

	"github.com/alicebob/miniredis/v2"
	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/testlock"
	"github.com/fencelock/fencelock/internal/testserver"
	"github.com/fencelock/fencelock/redis"
)

// asProgram makes the test binary run the program instead of the tests.
const asProgram = "FENCELOCK_TEST_PROGRAM"

func TestMain(m *testing.M) {
	if os.Getenv(asProgram) != "" {
		main()
		return
	}
	m.Run()
}

// The program runs in a process of its own, because it exits after the refusal.
func TestALateWriteIsRefused(t *testing.T) {
	server := testserver.StartRedis(t)
	server.Do("SET", "counter", "41")
	proxy := testserver.NewRedisProxy(t, server.Addr())
	write := proxy.Hold(func(request []string) bool { return request[len(request)-1] == "42" })
	self, err := os.Executable()
	require.NoError(t, err)
	late := testserver.Start(t, testserver.Command{
		Path: self, Dir: t.TempDir(), Env: []string{asProgram + "=1", "REDIS_ADDR=" + proxy.Addr()},
	})
	write.Wait()
	late.Pause() // or go-redis could send the write again, past the proxy's trap

	client := goredis.NewClient(&goredis.Options{Addr: server.Addr()})
	defer client.Close()
	fence, err := redis.NewFence(client)
	require.NoError(t, err)
	require.ErrorIs(t, fence.Set(t.Context(), "counter", 1, "counter", 0), fencelock.ErrStale, "the read shuts out former holders")

	server.Do("DEL", "fencelock/counter")
	t.Setenv("REDIS_ADDR", server.Addr())
	main()
	main()
	requests := func() int { return server.Calls("EVALSHA", "SET") }
	before := requests()
	write.Release()
	testlock.Eventually(t, func() bool { return requests() > before }, "the late write arrives")
	late.Resume()
	testlock.Eventually(t, func() bool { return !late.Alive() }, "the program exits")
	require.Equal(t, "43", server.Do("GET", "counter"))
	require.Regexp(t, "is stale|no longer held", late.Log()) // a renewal may come before the fence's reply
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
