package main

import (
	"context"
	"net/http/httptest"

	"github.com/aws/aws-sdk-go-v2/aws"
	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"
)

// serve starts an in-memory S3 server on a loopback port, and creates the bucket. The client loads
// no AWS configuration, so it cannot reach a real account.
func serve(ctx context.Context) (b bucket, stop func(), err error) {
	server := httptest.NewServer(gofakes3.New(s3mem.New(), gofakes3.WithoutVersioning()).Server())
	client := awss3.New(awss3.Options{
		BaseEndpoint: aws.String(server.URL),
		UsePathStyle: true,
		Region:       "us-east-1",
		HTTPClient:   server.Client(),
		Credentials: aws.CredentialsProviderFunc(func(context.Context) (aws.Credentials, error) {
			return aws.Credentials{AccessKeyID: "example", SecretAccessKey: "example"}, nil
		}),
	})
	if b, err = createBucket(ctx, client); err != nil {
		server.Close()
		return bucket{}, nil, err
	}
	return b, server.Close, nil
}
