package redis

import (
	"context"
	"strconv"
	"strings"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/redisnode"
)

// Status implements lease.Inspector.
func (d *driver) Status(ctx context.Context, key string) (fencelock.Status, error) {
	s, _, err := d.status(ctx, key)
	return s, err
}

// Break implements lease.Inspector. If somebody else gets the lock between the two calls, the second one does nothing.
func (d *driver) Break(ctx context.Context, key string, first fencelock.Token) error {
	s, by, err := d.status(ctx, key)
	if err != nil || !s.Held || s.Token != first || by == "" {
		return err
	}
	keys := d.keys(key)
	if by != ownerShared && by != ownerKept {
		keys = append(keys, d.cancelledKey(lease.Request{Key: key, Attempt: by}))
	}
	// If the lock is shared, its shares remain for now. But they are worth nothing without the lock, and share.lua deletes them
	// before others share it with a new token.
	res := d.node.Run(ctx, releaseScript.Call(keys, owner(by, first), d.retention, modeBreak))
	return final(res, res.Err)
}

func (d *driver) status(ctx context.Context, key string) (s fencelock.Status, owner string, err error) {
	keys := []string{key, d.ownKey(key, stateKey), d.ownKey(key, queueKey), d.ownKey(key, sharesKey)}
	return statusOf(d.node.Run(ctx, statusScript.Call(keys)))
}

// statusOf reads the reply of status.lua. The owner is empty if the lock is free or belongs to a client that uses SET NX.
func statusOf(res redisnode.Result) (s fencelock.Status, owner string, err error) {
	words, err := res.Words(5)
	if err != nil {
		return s, "", err
	}
	s.For, s.Token = redisnode.Millis(words[0]), token(words[1])
	s.Waiters, _ = strconv.Atoi(words[2])
	if s.Held = strings.Join(words[4:], "") != ""; !s.Held {
		return s, "", nil
	}
	v := valueOf(words[4:])
	s.Token, s.Holder = v.first, v.holder
	if v.owner != "" {
		s.Since = time.UnixMicro(int64(v.first))
	}
	if v.owner == ownerShared {
		s.Shared, _ = strconv.Atoi(words[3])
	}
	return s, v.owner, nil
}
