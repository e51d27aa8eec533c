package redis_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"testing"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/redisnode"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/redis"
)

// addTen is the job of docs/redis.md.
func addTen(ctx context.Context, l fencelock.Locker, f *redis.Fence, name, key string) error {
	return fencelock.WithLock(ctx, l, name, func(ctx context.Context, token fencelock.Token) error {
		total, err := f.Get(ctx, name, token, key).Int()
		if err != nil && !errors.Is(err, goredis.Nil) {
			return err
		}
		return f.Set(ctx, name, token, key, total+10)
	})
}

// A missing key or a refusal must not affect the concurrent calls of other goroutines.
func TestConcurrentFencedJobsLoseNoUpdate(t *testing.T) {
	t.Parallel()
	client, jobs := withOptions(patient)(t)(t), rounds(20, 100)
	l, f, ctx := open(t, client), newFence(t, client), bulk(t)
	var all sync.WaitGroup
	for g := range 32 {
		all.Go(func() {
			name := fmt.Sprint("account:", g)
			for i := range jobs {
				assert.NoError(t, addTen(ctx, l, f, name, name+":total"))
				assert.NoError(t, addTen(ctx, l, f, name, fmt.Sprint(name, ":new:", i)))
				assert.ErrorIs(t, f.Set(ctx, name, 1, name+":total", 0), fencelock.ErrStale)
				assert.ErrorIs(t, f.SetEx(ctx, name, 1, name+":total", 0, day), fencelock.ErrStale)
				assert.ErrorIs(t, getAll(ctx, f, name, 1, name+":total"), fencelock.ErrStale)
				if t.Failed() {
					return
				}
			}
			total := goredis.NewIntCmd(ctx, "incrby", name+":total", 0)
			assert.NoError(t, client.Process(ctx, total))
			assert.EqualValues(t, 10*jobs, total.Val(), name)
		})
	}
	all.Wait()
}

// A dialer can fail with redis.Nil. That of go-redis does while no sentinel knows the name of the
// primary.
func TestAKeyIsMissingOnlyIfTheServerSaysSo(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	sentinel := testserver.RedisSentinel(t, s)
	asker := goredis.NewSentinelClient(&goredis.Options{Addr: sentinel, ReadTimeout: patience})
	t.Cleanup(func() { _ = asker.Close() })
	s.Do("SET", "total", "1000")

	var forgotten atomic.Bool
	p := testserver.NewProxy(t, s.Addr())
	asking := newFence(t, dial(t, p.Addr(), func(o *goredis.Options) {
		o.MaxRetries = 1
		o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
			if forgotten.Load() {
				return nil, asker.GetMasterAddrByName(ctx, "unknown").Err()
			}
			return new(net.Dialer).DialContext(ctx, network, addr)
		}
	}))
	require.Equal(t, "1000", asking.Get(long(t), "n", 1, "total").Val())
	forgotten.Store(true)
	p.Cut()

	failover := goredis.NewFailoverClient(&goredis.FailoverOptions{
		MasterName: "unknown", SentinelAddrs: []string{sentinel}, MaxRetries: -1,
	})
	t.Cleanup(func() { _ = failover.Close() })

	for name, f := range map[string]*redis.Fence{"own dialer": asking, "Sentinel": newFence(t, failover)} {
		_, doErr := f.Do(long(t), "n", 1, `redis.call('DEL', KEYS[1])`, []string{"total"})
		for _, err := range []error{
			doErr, f.Get(long(t), "n", 1, "total").Err(),
			getAll(long(t), f, "n", 1, "total"), f.SetEx(long(t), "n", 1, "total", 0, day),
		} {
			assert.Error(t, err, name)
			assert.NotErrorIs(t, err, goredis.Nil, name)
		}
	}
	require.Equal(t, "1000", s.Do("GET", "total"))
}

func TestDoRepliesAsEvalDoes(t *testing.T) {
	t.Parallel()
	s := testserver.SharedRedis(t)
	for _, protocol := range []int{2, 3} {
		client := dial(t, s.Addr(), func(o *goredis.Options) { o.Protocol = protocol })
		f := newFence(t, client, fencelock.Prefix(testserver.Prefix(t)))
		for _, reply := range []string{
			"", "nil", "false", "true", "0", "1.5", "''", "'OK'", "{}", "{{}}", "{false}", "{1, nil, 3}",
			"{1, {'a', false}, {err='inner'}}", "{ok='FINE'}", "{err='OUTER bad'}", "{err=5}", "1, 2",
			"{double=1.5}", "{map={a=1}}", "{set={a=true}}", "{big_number='123'}",
		} {
			for _, script := range []string{"return " + reply, "redis.setresp(3) return " + reply} {
				want, wantErr := client.Eval(long(t), script, nil).Result()
				got, err := f.Do(long(t), "n", 1, script, nil)
				require.Equal(t, want, got, "RESP%d: %s", protocol, script)
				if redisnode.ServerText(wantErr) != "" {
					require.ErrorContains(t, err, wantErr.Error())
				} else {
					require.Equal(t, wantErr, err, "RESP%d: %s", protocol, script)
				}
			}
		}
	}
}
