package s3_test

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/smithy-go/middleware"
	smithyhttp "github.com/aws/smithy-go/transport/http"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/s3"
)

func publish(ctx context.Context, client *awss3.Client, bucket string, report io.ReadSeeker) error {
	locker, err := s3.New(client, bucket, "fencelock/") // or any other backend
	if err != nil {
		return err
	}
	defer func() {
		closing, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
		defer cancel()
		_ = locker.Close(closing) // a lock that is left expires after its TTL
	}()
	fence, err := s3.NewFence(client, bucket, "fencelock/")
	if err != nil {
		return err
	}
	return fencelock.WithLock(ctx, locker, "report", func(ctx context.Context, token fencelock.Token) error {
		ctx, cancel := context.WithTimeout(ctx, 10*time.Minute)
		defer cancel()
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

// The SDK rewinds a body to sign it without TLS, and to retry. So a reader that cannot seek would
// pass a test over TLS, and fail in production.
func TestCodeOfThePageTakesOnlyAReportThatCanBeSentAgain(t *testing.T) {
	t.Parallel()
	report := reflect.TypeOf(publish).In(3)
	require.False(t, reflect.TypeFor[*bytes.Buffer]().AssignableTo(report))

	b := fakeBucket(t)
	var failed atomic.Bool
	client := b.client(func(req *http.Request, server http.RoundTripper) (*http.Response, error) {
		if writes(req, "/uploads/") && !failed.Swap(true) {
			_, _ = io.Copy(io.Discard, req.Body)
			return refuse(req, http.StatusInternalServerError, "InternalError")
		}
		return server.RoundTrip(req)
	})
	require.NoError(t, publish(t.Context(), client, b.name, bytes.NewReader([]byte("north,12"))))
	require.True(t, failed.Load())
	r, err := b.fence(nil).Get(t.Context(), "report")
	require.NoError(t, err)
	require.Equal(t, "north,12", readAll(t, r))
}

func encrypting(client *awss3.Client) *awss3.Client {
	client = awss3.New(client.Options(), awss3.WithAPIOptions(func(stack *middleware.Stack) error {
		if stack.ID() != "PutObject" {
			return nil
		}
		return smithyhttp.SetHeaderValue("X-Amz-Server-Side-Encryption", "aws:kms")(stack)
	}))
	return client
}

// Amazon refuses a read that has the header.
func TestEncryptionHeaderOfThePageIsSignedAndOnlyOnWrites(t *testing.T) {
	t.Parallel()
	b := fakeBucket(t)
	fence, err := s3.NewFence(encrypting(b.client(func(req *http.Request, server http.RoundTripper) (*http.Response, error) {
		if writes(req, "/") != strings.Contains(req.Header.Get("Authorization"), "x-amz-server-side-encryption") {
			return refuse(req, http.StatusForbidden, "AccessDenied")
		}
		return server.RoundTrip(req)
	})), b.name, dir)
	require.NoError(t, err)
	require.NoError(t, fence.Put(t.Context(), "a", 1, []byte("secret")))
	require.Equal(t, "secret", value(t, fence))
}
