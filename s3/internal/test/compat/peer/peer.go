// Package peer opens package s3 for the root module's package peer. It must also compile against
// the last release.
package peer

import (
	"context"
	"io"
	"net/http"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/compat/peer"
	"github.com/fencelock/fencelock/s3"
)

// Open is a peer.Open. The addresses are the URL of a server that asks for no credentials, and the
// bucket.
func Open(c peer.Config, b *peer.Backend) error {
	const dir = "fencelock/"
	httpClient, bucket := &http.Client{Transport: new(http.Transport)}, c.Addrs[1]
	b.Closers = append(b.Closers, httpClient.CloseIdleConnections)
	client := awss3.New(awss3.Options{
		BaseEndpoint: aws.String(c.Addrs[0]), UsePathStyle: true, Region: "us-east-1",
		HTTPClient: httpClient, Credentials: aws.AnonymousCredentials{},
	})
	fence, err := s3.NewFence(client, bucket, dir)
	if err != nil {
		return err
	}
	b.Fence = func(ctx context.Context, name string, t fencelock.Token, _ bool) error {
		return fence.Admit(ctx, name, t)
	}
	b.Write = func(ctx context.Context, r peer.Request) error {
		if r.Op == peer.Put {
			return fence.Put(ctx, r.Name, r.Token, []byte(r.Value))
		}
		return fence.Upload(ctx, r.Name, r.Token, func(ctx context.Context, key string) error {
			_, failed := client.PutObject(ctx, &awss3.PutObjectInput{Bucket: &bucket, Key: &key, Body: strings.NewReader(r.Value)})
			return failed
		})
	}
	b.Read = func(ctx context.Context, name string) (string, error) {
		body, failed := fence.Get(ctx, name)
		if failed != nil {
			return "", failed
		}
		defer body.Close()
		value, failed := io.ReadAll(body)
		return string(value), failed
	}
	b.Locker, err = s3.New(client, bucket, dir, c.Options()...)
	return err
}
