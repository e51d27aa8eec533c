package redis

import (
	"context"
	"iter"
	"slices"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/redisnode"
)

var _ fencelock.Lister = (*Locker)(nil)

var listScript = redisnode.IfLock(withConstants(statusLua))

// List implements [fencelock.Lister]. It runs SCAN on each master, so it takes about one round trip
// for every 1,000 keys of the database, whatever the prefix is. Sharding proxies do not offer SCAN.
//
// It leaves out the locks of clients that use SET NX, because nothing tells them from data. During a
// failover, or while a cluster moves slots, it can miss locks, or fail.
func (l *Locker) List(ctx context.Context, prefix string) iter.Seq2[fencelock.Entry, error] {
	return l.engine.List(ctx, prefix, l.driver.scan)
}

// scan implements lease.Scan.
func (d *driver) scan(ctx context.Context, keyPrefix string) iter.Seq2[fencelock.Entry, error] {
	return func(yield func(fencelock.Entry, error) bool) {
		for keys, err := range d.node.ScanStrings(ctx, keyPrefix, 0) {
			var entries []fencelock.Entry
			if err == nil {
				entries, err = d.locksAmong(ctx, slices.DeleteFunc(keys, isReserved))
			}
			if err != nil {
				yield(fencelock.Entry{}, err)
				return
			}
			for _, e := range entries {
				if !yield(e, nil) {
					return
				}
			}
		}
	}
}

// locksAmong returns an entry for each of the keys that is a lock of ours.
func (d *driver) locksAmong(ctx context.Context, keys []string) (entries []fencelock.Entry, err error) {
	calls := make([]redisnode.Call, len(keys))
	for i, key := range keys {
		calls[i] = listScript.Call([]string{key, d.ownKey(key, stateKey), d.ownKey(key, queueKey), d.ownKey(key, sharesKey)})
	}
	for i, res := range d.node.RunAll(ctx, calls) {
		if res.IsNoLock() {
			continue
		}
		status, by, statusErr := statusOf(res)
		if statusErr != nil {
			return nil, statusErr
		}
		if by != "" {
			entries = append(entries, fencelock.Entry{Name: keys[i], Status: status})
		}
	}
	return entries, nil
}
