package main

import (
	"io"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/cas"
	"github.com/fencelock/fencelock/examples/internal/storytest"
)

func TestMain(m *testing.M) { storytest.Main(m) }

func TestTheStoryIsTold(t *testing.T) {
	events, status := storytest.Tell[event](t, storytest.Build(t, ""))
	require.Zero(t, status)
	var told []string
	for _, e := range events {
		told = append(told, e.Process+" "+e.What)
	}
	require.Equal(t, []string{"A locked", "A paused", "B locked", "B wrote", "A woke", "A refused"}, told)
	require.Greater(t, events[2].Token, events[0].Token)
}

func newBucket(t *testing.T) bucket {
	t.Helper()
	b, stop, err := serve(t.Context())
	require.NoError(t, err)
	t.Cleanup(stop)
	return b
}

func TestPausedHolderUploadsItsObjectButReadersNeverSeeIt(t *testing.T) {
	b := newBucket(t)
	require.NoError(t, story(t.Context(), b, func(event) {}))

	uploads, err := b.client.ListObjectsV2(t.Context(), &awss3.ListObjectsV2Input{
		Bucket: aws.String(bucketName),
		Prefix: aws.String(dir + "fences/" + cas.SafeName(report) + "/uploads/"),
	})
	require.NoError(t, err)
	require.Len(t, uploads.Contents, 2, "A must get past the first check, and be refused at the commit")
	text, err := b.read(t.Context(), report)
	require.NoError(t, err)
	require.Equal(t, "B's numbers", text)
}

func TestBadFlags(t *testing.T) {
	for _, args := range [][]string{{"x"}, {"-no-such-flag"}} {
		_, err := parse(args, io.Discard)
		require.Error(t, err, args)
	}
}
