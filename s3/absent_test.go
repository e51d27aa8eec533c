package s3_test

import (
	"context"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/s3"
)

// A caller who is told that there is no value starts from nothing, and overwrites the value.
func TestOnlyTheServerCanSayThatAKeyIsMissing(t *testing.T) {
	t.Parallel()
	ctx, b := t.Context(), fakeBucket(t)
	require.NoError(t, b.fence(nil).Put(ctx, "a", 1, []byte("value")))

	_, noFile := os.ReadFile(filepath.Join(t.TempDir(), "token"))
	_, noObject := b.admin.GetObject(ctx, &awss3.GetObjectInput{Bucket: &b.name, Key: aws.String("secret")})
	withoutCredentials := func(err error) *awss3.Client {
		return awss3.New(b.client(nil).Options(), func(o *awss3.Options) {
			o.Credentials = aws.CredentialsProviderFunc(func(context.Context) (aws.Credentials, error) {
				return aws.Credentials{}, err
			})
		})
	}
	withoutConnection := func(err error) *awss3.Client {
		return b.client(func(*http.Request, http.RoundTripper) (*http.Response, error) { return nil, err })
	}
	answering := func(code string) *awss3.Client {
		return b.client(func(req *http.Request, _ http.RoundTripper) (*http.Response, error) {
			return refuse(req, http.StatusNotFound, code)
		})
	}
	for name, client := range map[string]*awss3.Client{
		"CredentialsInAMissingFile":   withoutCredentials(noFile),
		"CredentialsInAMissingObject": withoutCredentials(noObject),
		"TransportMissesAFile":        withoutConnection(noFile),
		"TransportMissesAnObject":     withoutConnection(noObject),
		"ProxyWithoutBackend":         answering(""),
		"MissingBucket":               answering("NoSuchBucket"),
	} {
		t.Run(name, func(t *testing.T) {
			f, err := s3.NewFence(client, b.name, dir)
			require.NoError(t, err)
			_, err = f.Get(ctx, "a")
			require.Error(t, err)
			require.NotErrorIs(t, err, fs.ErrNotExist)

			l, err := s3.New(client, b.name, dir)
			_, err = testlock.Open(t, l, err).Status(ctx, "a")
			require.Error(t, err)
		})
	}
}
