package redis

import (
	"context"
	"fmt"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/backoff"
	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/option"
	"github.com/fencelock/fencelock/internal/redisnode"
)

// Tokens implements [fencelock.TokenSource] with one counter per name. The counter follows the server's clock, in
// microseconds. So the tokens rise if the clock is set back, or if the server loses its data, but not
// if both happen. It is safe for concurrent use.
type Tokens struct {
	node      *redisnode.Node
	prefix    string
	retention string // see retentionOf
}

// NewTokens returns a token source. It accepts the options [fencelock.Prefix] and [Retention].
func NewTokens(client Client, opts ...fencelock.Option) (*Tokens, error) {
	node, set, err := setUp("NewTokens", option.ForNames, client, opts, retentionKey)
	if err != nil {
		return nil, err
	}
	retention, err := retentionOf(set)
	if err != nil {
		return nil, fmt.Errorf("fencelock: redis.NewTokens: %w", err)
	}
	return &Tokens{node, set.Prefix, retention}, nil
}

// Next returns a token that is greater than all tokens that any source on this server, with the same prefix, has
// returned for name. While a cluster moves the slot of name, it waits.
func (t *Tokens) Next(ctx context.Context, name string) (fencelock.Token, error) {
	if err := lease.CheckName(name); err != nil {
		return 0, err
	}
	key := redisnode.OwnKey(t.prefix, t.prefix+name, tokenKey)
	call := nextScript.Call([]string{key, floorOf(t.prefix, key)}, t.retention)
	res, pauses := t.node.Run(ctx, call), backoff.Backoff{Min: shortestPause, Max: longestPause}
	for redisnode.IsMoving(res.Err) { // a moving slot refuses a script if one of its keys is missing
		_ = pauses.Sleep(ctx) // Run reports the end of ctx
		res = t.node.Run(ctx, call)
	}
	words, err := res.Words(1)
	switch {
	case err != nil:
	case words[0] == replyFull:
		err = fmt.Errorf("%w: the token counter has reached 2^53; check who writes to it", fencelock.ErrRegressed)
	case token(words[0]) == 0:
		err = res.Unexpected()
	default:
		return token(words[0]), nil
	}
	return 0, fmt.Errorf("fencelock: next token of %q: %w", name, err)
}
