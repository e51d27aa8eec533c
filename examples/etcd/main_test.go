package main

import (
	"errors"
	"os"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

func TestMain(m *testing.M) { testserver.Main(m) }

func TestThePageShowsTheWholeProgram(t *testing.T) {
	page, err := os.ReadFile("../../docs/consensus.md")
	require.NoError(t, err)
	program, err := os.ReadFile("main.go")
	require.NoError(t, err)
	require.Contains(t, string(page), "```go\n"+string(program)+"```\n")
}

func TestCopiesThatRunAtOnceLoseNoUpdate(t *testing.T) {
	addr := testserver.StartEtcd(t).Addr()
	t.Setenv("ETCD_ENDPOINTS", addr)
	var copies sync.WaitGroup
	for range 10 {
		copies.Go(func() {
			ctx := testlock.Bulk(t)
			err := run(ctx)
			for errors.Is(err, fencelock.ErrHeld) { // a stall can use up its Wait
				err = run(ctx)
			}
			assert.NoError(t, err)
		})
	}
	copies.Wait()

	client, err := clientv3.New(clientv3.Config{Endpoints: []string{addr}})
	require.NoError(t, err)
	defer client.Close()
	resp, err := client.Get(testlock.Long(t), "counter")
	require.NoError(t, err)
	require.Len(t, resp.Kvs, 1)
	require.Equal(t, "10", string(resp.Kvs[0].Value))
}
