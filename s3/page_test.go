package s3_test

import (
	"context"
	"io"
	"strings"
	"testing"

	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/s3"
)

func publish(ctx context.Context, client *awss3.Client, bucket string, report io.Reader) error {
	locker, err := s3.New(client, bucket, "fencelock/") // or any other backend
	if err != nil {
		return err
	}
	defer locker.Close(context.WithoutCancel(ctx))
	fence, err := s3.NewFence(client, bucket, "fencelock/")
	if err != nil {
		return err
	}
	return fencelock.WithLock(ctx, locker, "report", func(ctx context.Context, token fencelock.Token) error {
		return fence.Upload(ctx, "report", token, func(ctx context.Context, key string) error {
			_, putErr := client.PutObject(ctx, &awss3.PutObjectInput{Bucket: &bucket, Key: &key, Body: report})
			return putErr
		})
	})
}

func TestCodeOfThePage(t *testing.T) {
	t.Parallel()
	b := fakeBucket(t)
	require.NoError(t, publish(t.Context(), b.admin, b.name, strings.NewReader("north,12")))
	r, err := b.fence(nil).Get(t.Context(), "report")
	require.NoError(t, err)
	require.Equal(t, "north,12", readAll(t, r))
}
