package redis

import (
	"context"
	"errors"
	"strings"

	"github.com/fencelock/fencelock/internal/redisnode"
)

// Held implements lease.Looker. A script cannot reach keys of several hash slots in a cluster, and
// a script for each key would cost the server too much to be worth it.
func (d *driver) Held(ctx context.Context, _ string, keys []string) (held []bool, err error) {
	if (d.node.Cluster() || d.sharded.Load()) && redisnode.Hashed(keys[0]) != redisnode.Hashed(keys[1]) {
		return nil, errors.ErrUnsupported
	}
	res := d.node.Run(ctx, heldScript.Call(append([]string{d.ownKey(keys[0], stateKey)}, keys...)))
	words, err := res.Words(1)
	if err != nil {
		if strings.HasPrefix(redisnode.ServerText(err), "CROSSSLOT") {
			d.sharded.Store(true)
		}
		return nil, err
	}
	if len(words[0]) != len(keys) {
		return nil, res.Unexpected()
	}
	for _, digit := range words[0] {
		held = append(held, digit == '1')
	}
	return held, nil
}
