package stock

import (
	"context"
	"testing"

	goredis "github.com/redis/go-redis/v9"

	"github.com/fencelock/fencelock/examples/internal/pagetest"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/jobtest"
	"github.com/fencelock/fencelock/redis"
)

func TestSellAndRestock(t *testing.T) {
	addr := startRedis(t) // a server that is only for tests
	admin := goredis.NewClient(&goredis.Options{Addr: addr})
	defer admin.Close()
	reset := func() error { return admin.Set(t.Context(), "stock:7", 1, 0).Err() } // one item
	read := func() (int, error) { return admin.Get(t.Context(), "stock:7").Int() }

	inShop := func(work func(context.Context, shop) error) jobtest.Job {
		return func(ctx context.Context, p *jobtest.Process) error {
			client := goredis.NewClient(&goredis.Options{Addr: addr, Dialer: p.DialContext})
			defer client.Close()
			fence, err := redis.NewFence(client)
			if err != nil {
				return err
			}
			return work(ctx, shop{locker: p.Locker(), fence: fence})
		}
	}
	jobtest.Run(t, reset, read,
		inShop(func(ctx context.Context, s shop) error { return s.sell(ctx, 7) }),
		inShop(func(ctx context.Context, s shop) error { return s.restock(ctx, 7, 10) }),
	)
}

func startRedis(t *testing.T) (addr string) { return testserver.StartRedis(t).Addr() }

func TestThePageShowsARealFailure(t *testing.T) {
	pagetest.RequireFailure(t, "../../docs/testing.md", "TestSellAndRestock", pagetest.Mistake{
		File:  "stock.go",
		Right: `"items/", item), fmt.Sprint("stock:", item) // as in sell`,
		Wrong: `"item/", item), fmt.Sprint("stock:", item)`,
	})
}
