package redis_test

import (
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

// Calls that wait inside the client share no pipeline, so they would starve the renewals.
func TestLocksOutlastASlowSpellOnASmallPool(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	t.Parallel()
	const ttl = 45 * time.Second
	link := testserver.Link{Proxy: testserver.NewProxy(t, testserver.StartRedis(t).Addr())}
	client := dial(t, link.Addr(), defaultTimeouts, func(o *goredis.Options) { o.PoolSize = 4 })
	testlock.SlowSpell{Locker: open(t, client, fencelock.TTL(ttl)), TTL: ttl, Delay: link.Delay}.Run(t)
}
