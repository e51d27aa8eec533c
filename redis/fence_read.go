package redis

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/claim"
	"github.com/fencelock/fencelock/internal/redisnode"
)

// GetAll is [Fence.Get] for several locks. It admits all tokens and reads keys, in one step and one
// round trip. values[i] belongs to keys[i]: it is a string, or nil if that key is missing. Without
// keys, GetAll only admits the tokens. It does not count as a write for [Fence.Strict].
//
// The names, tokens and keys are as for [Fence.DoAll], so in a cluster they need one hash tag. If a
// token is too low, GetAll admits none and reads nothing, and the [*fencelock.StaleError] has the
// first such name in byte order. After any other error, the tokens may have been admitted.
//
// Unlike MGET, GetAll fails if a key holds another type, such as a hash. A server that may be a
// former primary refuses GetAll as it refuses Get.
func (f *Fence) GetAll(
	ctx context.Context, names []string, tokens []fencelock.Token, keys ...string,
) (values []any, err error) {
	claims, err := claim.Pair("redis.Fence.GetAll", names, tokens)
	if err != nil {
		return nil, err
	}
	return f.read(ctx, claims, keys)
}

// read runs admit.lua. For each key, it returns a string, or nil if the key is missing.
func (f *Fence) read(ctx context.Context, claims claim.List, keys []string) ([]any, error) {
	allKeys, err := f.keysOf("GetAll", claims, keys, fenceKey)
	if err != nil {
		return nil, err
	}
	script := f.scripts().admit
	if slices.ContainsFunc(keys, claims.Has) {
		script = f.scripts().admitNotLock
	}
	tokens := make([]string, len(claims))
	for i, c := range claims {
		tokens[i] = c.Token.String()
	}
	turn, err := f.node.WaitForTurn(ctx, allKeys[0], time.Now())
	if err != nil {
		return nil, notSent(claims[0].Name, err)
	}
	defer turn.End()
	res := turn.Run(ctx, script.Call(allKeys, tokens...))
	if res.Err != nil {
		return nil, callError(claims, res)
	}
	values, ok := valuesIn(res, len(keys))
	if !ok {
		return nil, fmt.Errorf("fencelock: fence %q: %w", claims, res.Unexpected())
	}
	return values, nil
}

// valuesIn unpacks the reply of admit.lua for this number of keys. It accepts no other reply,
// because a caller who takes a key for missing will overwrite it.
func valuesIn(res redisnode.Result, keys int) (values []any, ok bool) {
	list, _ := res.Value.([]any)
	if keys == 0 {
		return nil, len(list) == 1 && list[0] == "OK"
	}
	for _, value := range list {
		if _, isString := value.(string); !isString && value != nil {
			return nil, false
		}
	}
	return list, len(list) == keys
}
