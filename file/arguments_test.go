package file_test

import (
	"context"
	"testing"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/testargs"
)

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
