package redlock_test

import (
	"context"
	"fmt"
	"log"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/redis"
	"github.com/fencelock/fencelock/redlock"
)

// servers are the addresses of the independent servers. The test replaces them.
var servers = []string{"10.0.0.1:6379", "10.0.0.2:6379", "10.0.0.3:6379"}

func TestExample(t *testing.T) {
	t.Parallel()
	for i := range servers {
		servers[i] = testserver.StartRedis(t).Addr()
	}
	require.Regexp(t, `^writing with token \d+\n$`, testlock.Printed(t, Example))
}

func Example() {
	var nodes []goredis.UniversalClient
	for _, addr := range servers {
		nodes = append(nodes, redis.NewClient(&goredis.Options{Addr: addr}))
	}
	locker, err := redlock.New(nodes)
	if err != nil {
		log.Fatal(err)
	}
	defer func() {
		closing, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		_ = locker.Close(closing)
	}()

	err = fencelock.WithLock(context.Background(), locker, "invoices/2026-11",
		func(ctx context.Context, token fencelock.Token) error {
			fmt.Println("writing with token", token)
			return nil
		})
	if err != nil {
		log.Print(err)
	}
}

// sequence is a fencelock.TokenSource, such as a row in the database that the
// tokens guard.
type sequence struct{}

func (sequence) Next(context.Context, string) (fencelock.Token, error) {
	return 1, nil // UPDATE … SET token = token + 1 … RETURNING token
}

func ExampleTokens() {
	var nodes []goredis.UniversalClient // three or five of them
	locker, err := redlock.New(nodes, redlock.Tokens(sequence{}))
	if err != nil {
		fmt.Println(err)
		return
	}
	defer func() {
		closing, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		_ = locker.Close(closing)
	}()
	// Output: fencelock: redlock.New: got 0 nodes, but the number must be odd; use 3 or 5 independent nodes
}

// Nodes in one rack answer within a few milliseconds: do not wait two seconds for
// one that is down.
func ExampleNodeTimeout() {
	var nodes []goredis.UniversalClient
	for _, addr := range servers {
		nodes = append(nodes, redis.NewClient(&goredis.Options{Addr: addr}))
	}
	locker, err := redlock.New(nodes, redlock.NodeTimeout(100*time.Millisecond))
	if err != nil {
		log.Fatal(err)
	}
	defer func() {
		closing, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		_ = locker.Close(closing)
	}()
}

func ExampleNew() {
	a := redis.NewClient(&goredis.Options{Addr: "10.0.0.1:6379"})
	defer a.Close()
	b := redis.NewClient(&goredis.Options{Addr: "10.0.0.2:6379"})
	defer b.Close()
	_, err := redlock.New([]goredis.UniversalClient{a, b})
	fmt.Println(err)
	// Output: fencelock: redlock.New: got 2 nodes, but the number must be odd; use 3 or 5 independent nodes
}
