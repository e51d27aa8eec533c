package main

import (
	"context"
	"errors"
	"time"

	"github.com/bsm/redislock"
	goredis "github.com/redis/go-redis/v9"
)

// The KEYS of these scripts are the lock, its token counter and the data.
var (
	// redislock 0.10 issues no token, so the read does, if the lock still has the value ARGV[1].
	readIfOwner = goredis.NewScript(`
if redis.call('GET', KEYS[1]) ~= ARGV[1] then return redis.error_reply('STALE') end
return {redis.call('INCR', KEYS[2]), redis.call('GET', KEYS[3]) or 0}`)
	writeIfLatest = goredis.NewScript(`
if redis.call('GET', KEYS[2]) ~= ARGV[1] then return redis.error_reply('STALE') end
return redis.call('SET', KEYS[3], ARGV[2])`)

	lockAndRead = goredis.NewScript(`
if not redis.call('SET', KEYS[1], '', 'NX', 'PX', '30000') then return {} end
return {redis.call('INCR', KEYS[2]), redis.call('GET', KEYS[3]) or 0}`)
	writeAndUnlock = goredis.NewScript(`
if redis.call('GET', KEYS[2]) ~= ARGV[1] then return redis.error_reply('STALE') end
redis.call('SET', KEYS[3], ARGV[2])
return redis.call('DEL', KEYS[1])`)
)

func scriptKeys(name string) []string {
	return []string{name, "{" + name + "}:token", counterKey(name)}
}

func openFencedRedislock(addrs []string) (locker, store, error) {
	c := dial(addrs[0])
	l := redislock.New(c)
	options := &redislock.Options{RetryStrategy: redislock.LinearBackoff(time.Millisecond)}
	do := func(ctx context.Context, it item) error {
		lock, err := l.Obtain(ctx, it.name, 30*time.Second, options)
		if err != nil {
			return err
		}
		keys := scriptKeys(it.name)
		got, err := readIfOwner.Run(ctx, c, keys, lock.Token()).Int64Slice()
		if err == nil {
			err = writeIfLatest.Run(ctx, c, keys, got[0], got[1]+1).Err()
		}
		return errors.Join(err, lock.Release(context.WithoutCancel(ctx)))
	}
	return noLock{}, wholeJob{do: do, close: c.Close}, nil
}

// twoScripts reads as it locks, and writes as it unlocks. It shows what a lock can reach that is
// made for one job, so it does not count for bestPeer.
type twoScripts struct{ *goredis.Client }

func openTwoScripts(addrs []string) (locker, error) { return twoScripts{dial(addrs[0])}, nil }

func (s twoScripts) Lock(ctx context.Context, name string) (func(context.Context) error, error) {
	var got []int64 // the token and the data
	keys := scriptKeys(name)
	err := poll(ctx, func(ctx context.Context) (taken bool, err error) {
		got, err = lockAndRead.Run(ctx, s, keys).Int64Slice()
		return len(got) > 0, err
	})
	return func(ctx context.Context) error {
		return writeAndUnlock.Run(ctx, s, keys, got[0], got[1]+1).Err()
	}, err
}
