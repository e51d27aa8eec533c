package redis_test

import (
	"context"
	"errors"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testargs"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/redis"
)

func TestArgumentsOfTheLockerMayBeReused(t *testing.T) {
	t.Parallel()
	testargs.RunLocker(t, func(opts ...fencelock.Option) testargs.Locker {
		return open(t, dial(t, testserver.SharedRedis(t).Addr()), opts...)
	})
}

func TestArgumentsOfTheFenceMayBeReused(t *testing.T) {
	t.Parallel()
	c := dial(t, testserver.SharedRedis(t).Addr())
	f, err := redis.NewFence(c, fencelock.Prefix(""))
	require.NoError(t, err)
	testargs.RunFence(t, testargs.Name(), f.Admit)
	testargs.RunFence(t, testargs.Name(), func(ctx context.Context, name string, token fencelock.Token) error {
		if failure := f.Get(ctx, name, token, "data").Err(); !errors.Is(failure, goredis.Nil) {
			return failure
		}
		return nil
	})
	other := testargs.Name()
	testargs.RunFence(t, testargs.Name(), func(ctx context.Context, name string, token fencelock.Token) error {
		names, tokens, keys := []string{name, other}, []fencelock.Token{token, 1}, []string{"data"}
		defer clear(names)
		defer clear(tokens)
		defer clear(keys)
		_, failure := f.GetAll(ctx, names, tokens, keys...)
		return failure
	})
	read := func(key string) string { return c.Get(t.Context(), "data/"+key).Val() }
	testargs.RunWrites(t, testargs.Name(), testargs.Store{
		Write: func(ctx context.Context, buf *testargs.Buffer, key string, token fencelock.Token, value string) error {
			return f.Set(ctx, buf.String(key), token, buf.String("data/"+key), buf.String(value))
		},
		Read: read,
	})
	testargs.RunWrites(t, testargs.Name(), testargs.Store{
		Write: func(ctx context.Context, buf *testargs.Buffer, key string, token fencelock.Token, value string) error {
			return f.SetEx(ctx, buf.String(key), token, buf.String("data/"+key), buf.Bytes(value), time.Hour)
		},
		Read: read,
	})
	testargs.RunWrites(t, testargs.Name(), testargs.Store{
		Write: func(ctx context.Context, buf *testargs.Buffer, key string, token fencelock.Token, value string) error {
			return f.Update(ctx, buf.String(key), token, func(tx *redis.Tx) error {
				tx.Get(buf.String("data/" + key))
				tx.Set(buf.String("data/"+key), buf.Bytes(value), 0)
				return nil
			})
		},
		Read: read,
	})
	for form := range 3 {
		testargs.RunWrites(t, testargs.Name(), testargs.Store{
			Write: func(ctx context.Context, buf *testargs.Buffer, key string, token fencelock.Token, value string) error {
				const script = "return redis.call('SET', KEYS[1], ARGV[1])"
				keys := []string{buf.String("data/" + key)}
				defer clear(keys)
				texts, values := []string{buf.String(value)}, []any{buf.Bytes(value)}
				defer clear(texts)
				defer clear(values)
				forms := []any{buf.Bytes(value), texts, values}
				_, failure := f.Do(ctx, buf.String(key), token, buf.String(script), keys, forms[form])
				return failure
			},
			Read: read,
		})
	}
}

func TestArgumentsOfTheTokenSourceMayBeReused(t *testing.T) {
	t.Parallel()
	source, err := redis.NewTokens(dial(t, testserver.SharedRedis(t).Addr()), fencelock.Prefix(""))
	require.NoError(t, err)
	testargs.RunTokens(t, source)
}
