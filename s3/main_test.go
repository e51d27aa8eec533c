package s3_test

import (
	"context"
	"crypto/rand"
	"flag"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/aws/ratelimit"
	"github.com/aws/aws-sdk-go-v2/aws/retry"
	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/cas"
	"github.com/fencelock/fencelock/internal/test/testcas"
	"github.com/fencelock/fencelock/internal/test/testfence"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/locktest"
	"github.com/fencelock/fencelock/s3"
)

const (
	dir = "fencelock/"

	bucketEnv = "FENCELOCK_TEST_BUCKET" // host:port/name, for the suite's worker processes
)

func TestMain(m *testing.M) {
	locktest.Work(func(opts ...fencelock.Option) (locktest.Locker, error) {
		addr, name, _ := strings.Cut(os.Getenv(bucketEnv), "/")
		return s3.New(newClient(addr, new(http.Transport)), name, dir, opts...)
	})
	testfence.RegisterWriter(func(address string) (testfence.Data, error) { return openData(address, new(http.Transport)) })
	_ = flag.Set("test.parallel", "8") // a default; the tests mostly wait
	testserver.Main(m)
}

// newClient loads no configuration, which would look for credentials on the network. Its retries
// are those of the SDK, with shorter pauses.
func newClient(addr string, transport http.RoundTripper) *awss3.Client {
	return awss3.New(awss3.Options{
		BaseEndpoint: aws.String("http://" + addr),
		UsePathStyle: true,
		Region:       "us-east-1",
		HTTPClient:   &http.Client{Transport: transport},
		Credentials: aws.CredentialsProviderFunc(func(context.Context) (aws.Credentials, error) {
			return aws.Credentials{AccessKeyID: testserver.S3Key, SecretAccessKey: testserver.S3Key}, nil
		}),
		Retryer: retry.NewStandard(func(o *retry.StandardOptions) {
			o.RateLimiter = ratelimit.None
			o.Backoff = retry.BackoffDelayerFunc(func(int, error) (time.Duration, error) { return 5 * time.Millisecond, nil })
		}),
	})
}

// newTransport soon closes idle connections, whose goroutines the suite would blame on the Locker.
func newTransport(t testing.TB) *http.Transport {
	transport := &http.Transport{IdleConnTimeout: time.Second}
	t.Cleanup(transport.CloseIdleConnections)
	return transport
}

// bucket belongs to one test.
type bucket struct {
	t          *testing.T
	addr, name string
	admin      *awss3.Client
}

func newBucket(t *testing.T, addr string) bucket {
	b := bucket{t, addr, strings.ToLower(rand.Text()), newClient(addr, newTransport(t))}
	_, err := b.admin.CreateBucket(t.Context(), &awss3.CreateBucketInput{Bucket: &b.name})
	require.NoError(t, err)
	return b
}

func fakeBucket(t *testing.T) bucket {
	server := httptest.NewServer(gofakes3.New(s3mem.New(), gofakes3.WithoutVersioning()).Server())
	t.Cleanup(server.Close)
	return newBucket(t, server.Listener.Addr().String())
}

// seaweedBucket has its volumes already. SeaweedFS creates them at the first write.
func seaweedBucket(t *testing.T) bucket {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	return newSeaweedBucket(t, testserver.SharedSeaweedFS(t).Addr())
}

func newSeaweedBucket(t *testing.T, addr string) bucket {
	b := newBucket(t, addr)
	require.NoError(t, b.uploads("first")(t.Context(), "first"))
	b.delete("first")
	return b
}

// onEachServer runs f on gofakes3 and, without -short, on SeaweedFS.
func onEachServer(t *testing.T, f func(t *testing.T, b bucket)) {
	t.Parallel()
	t.Run("gofakes3", func(t *testing.T) {
		t.Parallel()
		f(t, fakeBucket(t))
	})
	t.Run("SeaweedFS", func(t *testing.T) {
		t.Parallel()
		f(t, seaweedBucket(t))
	})
}

// interceptor sees each request of a client, and may pass it on to the server.
type interceptor func(req *http.Request, server http.RoundTripper) (*http.Response, error)

func (b bucket) client(intercept interceptor) *awss3.Client {
	server := newTransport(b.t)
	if intercept == nil {
		return newClient(b.addr, server)
	}
	return newClient(b.addr, testcas.RoundTripper(func(req *http.Request) (*http.Response, error) { return intercept(req, server) }))
}

func (b bucket) open(intercept interceptor, opts ...fencelock.Option) *cas.Locker {
	l, err := s3.New(b.client(intercept), b.name, dir, append(opts, fencelock.Prefix(""))...)
	return testlock.Open(b.t, l, err)
}

func (b bucket) fence(intercept interceptor) *s3.Fence {
	f, err := s3.NewFence(b.client(intercept), b.name, dir)
	require.NoError(b.t, err)
	return f
}

// known creates a lock that has been used before, which spares a test the first wait.
func (b bucket) known(name string) string {
	require.NoError(b.t, b.uploads(`{"fencelock":1,"first":1,"last":1}`)(b.t.Context(), dir+"locks/"+name))
	return name
}

// uploads returns a function for Fence.Upload.
func (b bucket) uploads(text string) func(context.Context, string) error {
	return func(ctx context.Context, key string) error {
		_, err := b.admin.PutObject(ctx, &awss3.PutObjectInput{Bucket: &b.name, Key: &key, Body: strings.NewReader(text)})
		return err
	}
}

func (b bucket) read(key string) string {
	out, err := b.admin.GetObject(context.Background(), &awss3.GetObjectInput{Bucket: &b.name, Key: &key})
	require.NoError(b.t, err)
	return readAll(b.t, out.Body)
}

func readAll(t *testing.T, r io.ReadCloser) string {
	defer r.Close()
	text, err := io.ReadAll(r)
	require.NoError(t, err)
	return string(text)
}

func (b bucket) delete(key string) {
	_, err := b.admin.DeleteObject(context.Background(), &awss3.DeleteObjectInput{Bucket: &b.name, Key: &key})
	require.NoError(b.t, err)
}

func (b bucket) keys(prefix string) (keys []string) {
	for pages := awss3.NewListObjectsV2Paginator(b.admin, &awss3.ListObjectsV2Input{Bucket: &b.name, Prefix: &prefix}); pages.HasMorePages(); {
		page, err := pages.NextPage(context.Background())
		require.NoError(b.t, err)
		for _, object := range page.Contents {
			keys = append(keys, *object.Key)
		}
	}
	return keys
}

// refuse answers as Amazon documents it for an error code.
func refuse(req *http.Request, status int, code string) (*http.Response, error) {
	body := fmt.Sprintf("<Error><Code>%s</Code><Message>refused by the test</Message></Error>", code)
	return &http.Response{StatusCode: status, Header: http.Header{}, Body: io.NopCloser(strings.NewReader(body)), Request: req}, nil
}

// writes reports whether req is a PUT to a key that contains part.
func writes(req *http.Request, part string) bool {
	return req.Method == http.MethodPut && strings.Contains(req.URL.Path, part)
}
