package testargs

import (
	"context"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/option"
	"github.com/fencelock/fencelock/internal/test/testlock"
)

// Admit is the method Admit of a fence, or another call that admits a token.
type Admit func(ctx context.Context, name string, token fencelock.Token) error

// RunFence checks a fence. It must not have seen name or Overwritten(name) yet.
func RunFence(t *testing.T, name string, admit Admit) {
	var buf Buffer
	token := fencelock.Token(5)
	require.NoError(t, admit(testlock.Long(t), buf.String(name), token))
	buf.Overwrite()
	interrupt(t, func(ctx context.Context, buf *Buffer) {
		token++
		_ = admit(ctx, buf.String(name), token)
	})

	err := admit(testlock.Long(t), buf.String(name), 4)
	buf.Overwrite()
	RequireStale(t, err, name)
	require.NoError(t, admit(testlock.Long(t), Overwritten(name), 1),
		"a request has claimed the next content of the buffer")
}

// RequireValidName requires that call refuses an empty and a huge name, and does not repeat the latter.
func RequireValidName(t *testing.T, call func(name string) error) {
	t.Helper()
	for _, size := range []int{0, option.MaxName + 1, 1 << 20} {
		err := call(strings.Repeat("x", size))
		require.Error(t, err, "a name of %d bytes", size)
		require.Less(t, len(err.Error()), 1000, "the error for a name of %d bytes", size)
	}
}

// RequireStale requires that err is a *fencelock.StaleError for name.
func RequireStale(t *testing.T, err error, name string) {
	t.Helper()
	var stale *fencelock.StaleError
	require.ErrorAs(t, err, &stale)
	require.Equal(t, name, stale.Name)
}

// Store is a fence that also writes the data. The key of a value is also its name in the fence.
type Store struct {
	// Write takes all strings and byte slices that it passes to the fence from buf.
	Write func(ctx context.Context, buf *Buffer, key string, token fencelock.Token, value string) error

	Read func(key string) string
}

// RunWrites checks that a write stores its own value at its own key, or nothing. The fence must not
// have seen key or Overwritten(key) yet.
func RunWrites(t *testing.T, key string, s Store) {
	other := Overwritten(key)
	require.NoError(t, s.Write(testlock.Long(t), new(Buffer), other, 9, "other"))
	require.NoError(t, s.Write(testlock.Long(t), new(Buffer), key, 2, "old"))
	interrupt(t, func(ctx context.Context, buf *Buffer) {
		err := s.Write(ctx, buf, key, 2, "given")
		buf.Overwrite()
		require.NotErrorIs(t, err, fencelock.ErrStale)
		require.Equal(t, "given", s.Read(key)) // the first call is not interrupted
	})

	var buf Buffer
	err := s.Write(testlock.Long(t), &buf, key, 1, "stale")
	buf.Overwrite()
	RequireStale(t, err, key)
	require.Equal(t, "given", s.Read(key))
	require.Equal(t, "other", s.Read(other))
}

// RunTokens checks a token source.
func RunTokens(t *testing.T, source fencelock.TokenSource) {
	name := Name()
	var last fencelock.Token
	interrupt(t, func(ctx context.Context, buf *Buffer) {
		if token, err := source.Next(ctx, buf.String(name)); err == nil {
			last = token
		}
	})
	require.Positive(t, last)
	token, err := source.Next(testlock.Long(t), name)
	require.NoError(t, err)
	require.Greater(t, token, last)
	RequireValidName(t, func(name string) error {
		_, err := source.Next(testlock.Long(t), name)
		return err
	})
}
