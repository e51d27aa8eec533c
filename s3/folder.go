package s3

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/aws/middleware"
	awshttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"
	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/smithy-go"

	"github.com/fencelock/fencelock/cas"
)

const (
	maxDir = 512 // bytes; with our longest path, a key stays within the 1024 that S3 allows

	// maxRecord is how much we read of an object. No record or head of ours is longer.
	maxRecord = 2 * maxValue
)

// folder reads and conditionally writes small objects below one prefix of a bucket.
type folder struct {
	client      *awss3.Client
	bucket, dir string

	checking chan struct{} // a mutex for the two fields below, whose wait a context can end
	checked  bool
	verdict  error // of the check
}

func newFolder(client *awss3.Client, bucket, dir string) (*folder, error) {
	if client == nil {
		return nil, errors.New("the client is nil")
	}
	if bucket == "" || strings.Contains(bucket, "/") && !strings.HasPrefix(bucket, "arn:") {
		return nil, fmt.Errorf("%.80q is not the name of a bucket", bucket)
	}
	if dir != "" {
		path := strings.TrimSuffix(dir, "/")
		if !fs.ValidPath(path) || path == "." || len(path) > maxDir {
			return nil, fmt.Errorf(`the directory %.80q must be a clean relative path of at most %d bytes, such as "fencelock/"`, dir, maxDir)
		}
		dir = path + "/"
	}
	return &folder{client: client, bucket: strings.Clone(bucket), dir: dir, checking: make(chan struct{}, 1)}, nil
}

func (f *folder) key(path string) *string { return aws.String(f.dir + path) }

// get is cas.Store.Get for a path below the folder.
func (f *folder) get(ctx context.Context, path string) (cas.Snapshot, error) {
	out, err := f.client.GetObject(ctx, &awss3.GetObjectInput{Bucket: &f.bucket, Key: f.key(path)})
	switch {
	case isMissing(err):
		return cas.Snapshot{}, nil
	case errorCode(err) == "AccessDenied":
		return cas.Snapshot{}, fmt.Errorf("%w (it needs s3:GetObject, and s3:ListBucket to see that a key is missing)", f.explain(path, err))
	case err != nil:
		return cas.Snapshot{}, f.explain(path, err)
	}
	defer out.Body.Close()
	data, err := io.ReadAll(io.LimitReader(out.Body, maxRecord))
	if err == nil && aws.ToString(out.ETag) == "" {
		err = errors.New("the reply has no ETag")
	}
	if err != nil {
		return cas.Snapshot{}, f.explain(path, err)
	}
	now, _ := middleware.GetServerTime(out.ResultMetadata)
	return cas.Snapshot{Data: data, Version: *out.ETag, Now: now, Written: aws.ToTime(out.LastModified)}, nil
}

// put is cas.Store.Put for a path below the folder. It writes only to a server that passes the check.
func (f *folder) put(ctx context.Context, path string, data []byte, etag string) (string, error) {
	if err := f.checkOnce(ctx); err != nil {
		return "", err
	}
	return f.swap(ctx, path, data, etag)
}

// putPatiently is put for a caller that has no engine to repeat a throttled write.
func (f *folder) putPatiently(ctx context.Context, path string, data []byte, etag string) error {
	if err := f.checkOnce(ctx); err != nil {
		return err
	}
	return outlastThrottling(ctx, func() error {
		_, err := f.swap(ctx, path, data, etag)
		return err
	})
}

func (f *folder) swap(ctx context.Context, path string, data []byte, etag string) (string, error) {
	next, err := f.putIf(ctx, path, data, etag)
	if isRefusal(err) || isRace(err) {
		return "", cas.ErrConflict
	}
	return next, f.explain(path, err)
}

// putIf writes an object if it has this ETag or, without one, if it is missing.
func (f *folder) putIf(ctx context.Context, path string, data []byte, etag string) (string, error) {
	in := &awss3.PutObjectInput{
		Bucket:      &f.bucket,
		Key:         f.key(path),
		Body:        bytes.NewReader(data),
		ContentType: aws.String("application/json"),
		// The server repeats this header in each reply with the object. Without it, a caching proxy
		// could answer with an old version, and hide a later token or the holder's own write.
		CacheControl: aws.String("no-store"),
	}
	if etag == "" {
		in.IfNoneMatch = aws.String("*")
	} else {
		in.IfMatch = &etag
	}
	out, err := f.client.PutObject(ctx, in)
	if err != nil {
		return "", err
	}
	return aws.ToString(out.ETag), nil
}

// isRefusal reports whether the condition of a write was false. For If-Match on a deleted object,
// Amazon answers NoSuchKey.
func isRefusal(err error) bool {
	return isReply(err) && statusCode(err) == http.StatusPreconditionFailed || isMissing(err)
}

// isMissing reports whether the server has said that the object does not exist.
func isMissing(err error) bool { return isReply(err) && errorCode(err) == "NoSuchKey" }

// isReply reports whether err is the server's reply to our request. A credentials provider or a
// transport may have failed with the reply to a request of its own.
func isReply(err error) bool {
	ours, ok := errors.AsType[*smithy.OperationError](err)
	return ok && statusCode(err) != 0 && !errors.As(ours.Err, new(*smithy.OperationError))
}

// isRace reports whether a write has met another one. Each server has a code of its own for that,
// and the SDK retries none.
func isRace(err error) bool { return isReply(err) && statusCode(err) == http.StatusConflict }

// explain adds the object to an error of the SDK, and what the error means to package cas.
func (f *folder) explain(path string, err error) error {
	switch code := errorCode(err); {
	case err == nil:
		return nil
	case errors.Is(err, fs.ErrNotExist): // a file with credentials, for example; from Fence.Get, it would mean "no value"
		err = errors.New(err.Error())
	case code == "SlowDown", statusCode(err) == http.StatusTooManyRequests:
		err = fmt.Errorf("%w: %w", &cas.ThrottledError{RetryAfter: retryAfter(err)}, err)
	case code == "AccessDenied", code == "NoSuchBucket", code == "NotImplemented":
		err = fmt.Errorf("%w: %w", cas.ErrDenied, err)
	}
	return fmt.Errorf("%s: %w", f.url(path), err)
}

func (f *folder) url(path string) string { return "s3://" + f.bucket + "/" + f.dir + path }

func errorCode(err error) string {
	if api, ok := errors.AsType[smithy.APIError](err); ok {
		return api.ErrorCode()
	}
	return ""
}

func statusCode(err error) int {
	if resp, ok := errors.AsType[*awshttp.ResponseError](err); ok {
		return resp.HTTPStatusCode()
	}
	return 0
}
