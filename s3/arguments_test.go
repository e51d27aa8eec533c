package s3_test

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testargs"
	"github.com/fencelock/fencelock/s3"
)

func TestArgumentsOfTheLockerMayBeReused(t *testing.T) {
	t.Parallel()
	b := fakeBucket(t)
	testargs.RunLocker(t, func(opts ...fencelock.Option) testargs.Locker {
		return b.open(nil, opts...)
	})
}

func TestArgumentsOfTheFenceMayBeReused(t *testing.T) {
	t.Parallel()
	b := fakeBucket(t)
	var settings testargs.Buffer
	f, err := s3.NewFence(b.client(nil), settings.String(b.name), settings.String(dir))
	settings.Overwrite()
	require.NoError(t, err)
	testargs.RunFence(t, testargs.Name(), f.Admit)
	testargs.RunWrites(t, testargs.Name(), testargs.Store{
		Write: func(ctx context.Context, buf *testargs.Buffer, key string, token fencelock.Token, value string) error {
			return f.Put(ctx, buf.String(key), token, buf.Bytes(value))
		},
		Read: func(key string) string {
			r, failure := f.Get(t.Context(), key)
			require.NoError(t, failure)
			return readAll(t, r)
		},
	})
}
