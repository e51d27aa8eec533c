package main

import (
	"context"
	"io"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/fencelock/fencelock/s3"
)

const (
	bucketName = "example"
	dir        = "fencelock/" // the fence keeps its objects below it
)

// bucket is an S3 bucket and the fence that guards its contents.
type bucket struct {
	client *awss3.Client
	fence  *s3.Fence
}

func createBucket(ctx context.Context, client *awss3.Client) (bucket, error) {
	_, err := client.CreateBucket(ctx, &awss3.CreateBucketInput{Bucket: aws.String(bucketName)})
	if err != nil {
		return bucket{}, err
	}
	fence, err := s3.NewFence(client, bucketName, dir)
	return bucket{client, fence}, err
}

// putObject is a plain PUT, without a token or a condition. A multipart upload would do as well.
func (b bucket) putObject(ctx context.Context, key, text string) error {
	_, err := b.client.PutObject(ctx, &awss3.PutObjectInput{
		Bucket: aws.String(bucketName), Key: &key, Body: strings.NewReader(text),
	})
	return err
}

// read goes through the fence, as every reader must: only the fence knows which upload counts.
func (b bucket) read(ctx context.Context, name string) (string, error) {
	body, err := b.fence.Get(ctx, name)
	if err != nil {
		return "", err
	}
	defer body.Close()
	text, err := io.ReadAll(body)
	return string(text), err
}
