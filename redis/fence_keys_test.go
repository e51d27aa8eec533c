package redis_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/redis"
)

func TestErrorsOfTheFenceRepeatNoHugeInput(t *testing.T) {
	t.Parallel()
	client, ctx := dial(t, testserver.StartRedis(t).Addr()), long(t)
	huge, name := strings.Repeat("k", 1<<20), strings.Repeat("n", 8000) // the name is valid
	f := newFence(t, client, redis.RequireHashTags())
	tagged := newFence(t, client, redis.RequireHashTags(), fencelock.Prefix("{"+name+"}"))
	_, apart := f.GetAll(ctx, []string{name, name + "2"}, []fencelock.Token{1, 1})
	key := "{n}" + huge
	change := func() { require.NoError(t, client.Set(ctx, key, 7, 0).Err()) }
	badSet := func(tx *redis.Tx) error { tx.Set(huge, 1, 1); return nil }
	for want, err := range map[string]error{
		"at least 1ms":           f.SetEx(ctx, huge, 1, "key", "x", 0),
		"not in one hash slot":   apart,
		"belongs to the lock":    f.Set(ctx, name, 1, "fencelock/"+name, "x"),
		"is reserved":            f.Set(ctx, name, 1, "fencelock/{"+huge+"}:fence:fencelock", "x"),
		"into the name":          f.Set(ctx, name, 1, huge, "x"),
		"hash tag of the prefix": tagged.Set(ctx, "n", 1, huge, "x"),
		"Set of the key":         f.Update(ctx, name, 1, badSet),
		"has changed":            f.Update(ctx, "n", 1, then(addOne(key), change)),
	} {
		if len(err.Error()) > 1000 {
			t.Errorf("the error with %q has %d bytes", want, len(err.Error()))
			continue
		}
		require.ErrorContains(t, err, want)
	}
}
