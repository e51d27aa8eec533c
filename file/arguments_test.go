package file_test

import (
	"context"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testargs"
)

func TestTheErrorDoesNotRepeatAHugePath(t *testing.T) {
	t.Parallel()
	path := newPath(t) + strings.Repeat("x", 1<<20)
	for _, err := range []error{files.Admit(t.Context(), path, 1), files.Replace(t.Context(), path, 1, text("new"))} {
		require.Error(t, err)
		require.Less(t, len(err.Error()), 200)
	}
}

func TestArgumentsOfTheFenceMayBeReused(t *testing.T) {
	t.Parallel()
	testargs.RunFence(t, newPath(t), files.Admit)
	testargs.RunWrites(t, newPath(t), testargs.Store{
		Write: func(ctx context.Context, buf *testargs.Buffer, key string, token fencelock.Token, value string) error {
			return files.Replace(ctx, buf.String(key), token, text(value))
		},
		Read: func(key string) string { return read(t, key) },
	})
}
