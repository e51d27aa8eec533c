package lease

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testargs"
)

// keyKeeper keeps its keys, as a request does that outlives a cancelled call.
type keyKeeper struct {
	Driver
	keys []string
}

func (k *keyKeeper) Status(_ context.Context, key string) (fencelock.Status, error) {
	k.keys = append(k.keys, key)
	return fencelock.Status{}, nil
}

func (k *keyKeeper) Break(_ context.Context, key string, _ fencelock.Token) error {
	k.keys = append(k.keys, key)
	return nil
}

func TestArgumentsOfStatusAndBreakMayBeReused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var buf testargs.Buffer
		d := &keyKeeper{Driver: newServer()}
		l := newLocker(t, d, fencelock.Prefix(""))
		_, err := l.Status(t.Context(), buf.String("a"))
		require.NoError(t, err)
		require.NoError(t, l.Break(t.Context(), buf.String("b"), 1))
		buf.Overwrite()
		require.Equal(t, []string{"a", "b", "b"}, d.keys)
	})
}
