package redis

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"

	"github.com/fencelock/fencelock/internal/redisnode"
)

// attemptsBeforeLook is option.Look.After. A look costs Redis more than a refusal, and the more so
// the more keys it has. After these attempts, a half-full semaphore rarely needs one.
func attemptsBeforeLook(slots int) int { return min(max(2, slots/25), 5) }

// Look implements lease.Looker. A script cannot reach keys of several hash slots in a cluster, and
// a script for each key would cost the server too much to be worth it.
func (d *driver) Look(ctx context.Context, _ string, keys []string) (free []int, err error) {
	if (d.node.Cluster() || d.sharded.Load()) && !shareTag(keys) {
		return nil, errors.ErrUnsupported
	}
	res := d.node.Run(ctx, lookScript.Call(append([]string{d.ownKey(keys[0], stateKey)}, keys...)))
	words, err := res.Words(1)
	if err != nil {
		if strings.HasPrefix(redisnode.ServerText(err), "CROSSSLOT") {
			d.sharded.Store(true)
		}
		return nil, err
	}
	for _, word := range words[1:] {
		i, failure := strconv.Atoi(word)
		if failure != nil || i < 0 || i >= len(keys) {
			return nil, res.Unexpected()
		}
		free = append(free, i)
	}
	return free, nil
}

// shareTag reports whether the keys have the same hash tag.
func shareTag(keys []string) bool {
	tag := redisnode.Hashed(keys[0])
	return !slices.ContainsFunc(keys, func(key string) bool { return redisnode.Hashed(key) != tag })
}
