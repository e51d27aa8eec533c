package s3_test

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"net/http"
	"strings"
	"sync"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testfence"
	"github.com/fencelock/fencelock/locktest"
	"github.com/fencelock/fencelock/s3"
)

const uploadsOfA = dir + "fences/a/uploads/"

// value returns the value of the name "a".
func value(t *testing.T, f *s3.Fence) string {
	t.Helper()
	r, err := f.Get(t.Context(), "a")
	require.NoError(t, err)
	return readAll(t, r)
}

// holdsBack calls between before the first request with this method to a key that contains part.
func holdsBack(method, part string, between func()) interceptor {
	var once sync.Once
	return func(req *http.Request, server http.RoundTripper) (*http.Response, error) {
		if req.Method == method && strings.Contains(req.URL.String(), part) {
			once.Do(between)
		}
		return server.RoundTrip(req)
	}
}

func TestFenceConformance(t *testing.T) {
	onEachServer(t, func(t *testing.T, b bucket) {
		locktest.RunFence(t, func(testing.TB) fencelock.Fence { return b.fence(nil) })
	})
}

func TestValues(t *testing.T) {
	onEachServer(t, func(t *testing.T, b bucket) {
		ctx, f := t.Context(), b.fence(nil)
		_, err := f.Get(ctx, "a")
		require.ErrorIs(t, err, fs.ErrNotExist)
		require.NoError(t, f.Admit(ctx, "a", 1))
		_, err = f.Get(ctx, "a")
		require.ErrorIs(t, err, fs.ErrNotExist)

		token := fencelock.Token(1)
		for _, text := range []string{"", "\xff\x00", strings.Repeat("x", 64<<10)} {
			require.NoError(t, f.Upload(ctx, "a", token, b.uploads("large"+text)))
			require.Equal(t, "large"+text, value(t, f))
			require.NoError(t, f.Put(ctx, "a", token, []byte(text)))
			token++
			require.NoError(t, f.Admit(ctx, "a", token))
			require.Equal(t, text, value(t, f))
		}
		require.ErrorContains(t, f.Put(ctx, "a", token, make([]byte, 64<<10+1)), "use Upload")
		require.ErrorContains(t, f.Put(ctx, "", token, nil), "name is empty")
		require.ErrorIs(t, f.Put(ctx, "a", 1, nil), fencelock.ErrStale)
		require.ErrorIs(t, f.Prune(ctx, "a", 1), fencelock.ErrStale)
		require.ErrorIs(t, f.Upload(ctx, "a", 1, func(context.Context, string) error { panic("called for a stale token") }), fencelock.ErrStale)
	})
}

func TestRequestsAndFormatOfTheFence(t *testing.T) {
	t.Parallel()
	b := fakeBucket(t)
	var requests methods
	f := b.fence(requests.record)
	require.NoError(t, f.Put(t.Context(), "a", 1, []byte("x")))
	require.Regexp(t, `^\{"fencelock":1,"token":1,"data":"eA==","nonce":"\w+"\}$`, b.read(dir+"fences/a/head"))
	requests.take()
	require.NoError(t, f.Admit(t.Context(), "a", 2))
	require.Equal(t, "GET PUT", requests.take())
	require.NoError(t, f.Upload(t.Context(), "a", 2, b.uploads("x")))
	require.Equal(t, "GET HEAD GET PUT", requests.take())
	require.NoError(t, f.Prune(t.Context(), "a", 2))
	require.Regexp(t, `^\{"fencelock":1,"token":2,"data":null,"upload":"0-\w+","generation":1,"nonce":"\w+"\}$`, b.read(dir+"fences/a/head"))
}

func TestWriteHeldBackAfterItsCheckIsRefused(t *testing.T) {
	onEachServer(t, func(t *testing.T, b bucket) {
		ctx, successor := t.Context(), b.fence(nil)
		require.NoError(t, successor.Put(ctx, "a", 1, []byte("old")))
		overtakenBy := func(token fencelock.Token) *s3.Fence {
			return b.fence(holdsBack("PUT", "/head", func() { require.NoError(t, successor.Admit(ctx, "a", token)) }))
		}
		require.Equal(t, &fencelock.StaleError{Name: "a", Have: 1, Want: 2}, overtakenBy(2).Put(ctx, "a", 1, []byte("late")))
		require.ErrorIs(t, overtakenBy(3).Upload(ctx, "a", 2, b.uploads("late")), fencelock.ErrStale)
		require.Equal(t, "old", value(t, successor))
	})
}

// Without a nonce, the later write would bring back the ETag on which the earlier one depends.
func TestAbandonedWriteDoesNotOverwriteALaterOne(t *testing.T) {
	t.Parallel()
	b := fakeBucket(t)
	f := b.fence(nil)
	require.NoError(t, f.Put(t.Context(), "a", 1, []byte("same")))
	ctx, giveUp := context.WithCancel(t.Context())
	err := b.fence(func(req *http.Request, server http.RoundTripper) (*http.Response, error) {
		if writes(req, "/head") {
			giveUp()
			require.NoError(t, f.Put(t.Context(), "a", 1, []byte("same")))
			req = req.WithContext(t.Context())
		}
		return server.RoundTrip(req)
	}).Put(ctx, "a", 1, []byte("abandoned"))
	require.ErrorIs(t, err, context.Canceled)
	require.Equal(t, "same", value(t, f))
}

func TestWriteThatTheSDKRepeatsTakesEffectOnce(t *testing.T) {
	t.Parallel()
	b, stored := fakeBucket(t), 0
	f := b.fence(losesReplies("/head", func() { stored++ }))
	require.NoError(t, f.Put(t.Context(), "a", 1, []byte("new")))
	require.Equal(t, 1, stored)
	require.Equal(t, "new", value(t, f))
}

func TestMultipartUpload(t *testing.T) {
	onEachServer(t, func(t *testing.T, b bucket) {
		f, parts := b.fence(nil), []string{strings.Repeat("x", 5<<20), "end"}
		require.NoError(t, f.Upload(t.Context(), "a", 1, func(ctx context.Context, key string) error {
			began, err := b.admin.CreateMultipartUpload(ctx, &awss3.CreateMultipartUploadInput{Bucket: &b.name, Key: &key})
			require.NoError(t, err)
			var done types.CompletedMultipartUpload
			for i, part := range parts {
				number := aws.Int32(int32(i + 1))
				out, perr := b.admin.UploadPart(ctx, &awss3.UploadPartInput{
					Bucket: &b.name, Key: &key, UploadId: began.UploadId, PartNumber: number, Body: strings.NewReader(part),
				})
				require.NoError(t, perr)
				done.Parts = append(done.Parts, types.CompletedPart{ETag: out.ETag, PartNumber: number})
			}
			_, err = b.admin.CompleteMultipartUpload(ctx, &awss3.CompleteMultipartUploadInput{
				Bucket: &b.name, Key: &key, UploadId: began.UploadId, MultipartUpload: &done,
			})
			return err
		}))
		require.True(t, value(t, f) == strings.Join(parts, ""))
	})
}

func TestFailedUploadKeepsTheValue(t *testing.T) {
	t.Parallel()
	ctx, b := t.Context(), fakeBucket(t)
	f := b.fence(nil)
	require.NoError(t, f.Upload(ctx, "a", 1, b.uploads("old")))
	require.ErrorContains(t, f.Upload(ctx, "a", 1, nil), "nil")
	require.ErrorIs(t, f.Upload(ctx, "a", 1, func(context.Context, string) error { return io.ErrNoProgress }), io.ErrNoProgress)
	require.ErrorContains(t, f.Upload(ctx, "a", 1, func(context.Context, string) error { return nil }), "looking for the uploaded object")

	// The object exists when Upload looks for it, and is gone when the head is written.
	pruned := b.fence(holdsBack("PUT", "/head", func() { require.NoError(t, f.Prune(ctx, "a", 1)) }))
	require.ErrorContains(t, pruned.Upload(ctx, "a", 1, b.uploads("new")), "overlapped with Prune")
	require.Equal(t, "old", value(t, f))
}

func TestPruneDeletesOnlyWhatCannotBeTheValue(t *testing.T) {
	onEachServer(t, func(t *testing.T, b bucket) {
		ctx, f := t.Context(), b.fence(nil)
		require.NoError(t, b.uploads("not ours")(ctx, uploadsOfA+"notes"))
		for _, text := range []string{"first", "second"} {
			require.NoError(t, f.Upload(ctx, "a", 1, b.uploads(text)))
		}
		require.NoError(t, f.Prune(ctx, "a", 1))
		require.Len(t, b.keys(uploadsOfA), 2)
		require.Equal(t, "second", value(t, f))

		paused := b.fence(holdsBack("GET", "list-type", func() { require.NoError(t, f.Upload(ctx, "a", 2, b.uploads("third"))) }))
		require.NoError(t, paused.Prune(ctx, "a", 1))
		require.Equal(t, "third", value(t, f))
	})
}

func TestGetFollowsAValueThatIsReplacedMeanwhile(t *testing.T) {
	t.Parallel()
	ctx, b := t.Context(), fakeBucket(t)
	f := b.fence(nil)
	require.NoError(t, f.Upload(ctx, "a", 1, b.uploads("old")))
	require.Equal(t, "new", value(t, b.fence(holdsBack("GET", "/uploads/", func() {
		require.NoError(t, errors.Join(f.Upload(ctx, "a", 1, b.uploads("new")), f.Prune(ctx, "a", 1)))
	}))))

	b.delete(b.keys(uploadsOfA)[0])
	_, err := f.Get(ctx, "a")
	require.ErrorContains(t, err, "somebody has deleted its value")
	require.NotErrorIs(t, err, fs.ErrNotExist)
}

func TestGetGivesUpOnAValueThatIsAlwaysReplaced(t *testing.T) {
	t.Parallel()
	ctx, b := t.Context(), fakeBucket(t)
	f := b.fence(nil)
	replace := func() error { return errors.Join(f.Upload(ctx, "a", 1, b.uploads("new")), f.Prune(ctx, "a", 1)) }
	require.NoError(t, replace())
	_, err := b.fence(func(req *http.Request, server http.RoundTripper) (*http.Response, error) {
		if strings.Contains(req.URL.Path, "/uploads/") {
			require.NoError(t, replace())
		}
		return server.RoundTrip(req)
	}).Get(ctx, "a")
	require.ErrorContains(t, err, "others wrote to it")
	require.NotErrorIs(t, err, fs.ErrNotExist)
}

func TestEndlessConflictsDoNotPassForAnAdmission(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	t.Parallel()
	f := fakeBucket(t).fence(func(req *http.Request, server http.RoundTripper) (*http.Response, error) {
		if writes(req, "fences/a") {
			return refuse(req, http.StatusPreconditionFailed, "PreconditionFailed")
		}
		return server.RoundTrip(req)
	})
	require.ErrorContains(t, f.Admit(t.Context(), "a", 1), "others wrote to it")
}

// data is the value of "a". Its writers use Put, Upload and Prune by turns.
type data struct {
	bucket
	fence *s3.Fence
}

func openData(address string, transport http.RoundTripper) (data, error) {
	addr, name, _ := strings.Cut(address, "/")
	b := bucket{name: name, admin: newClient(addr, transport)}
	f, err := s3.NewFence(b.admin, name, dir)
	return data{b, f}, err
}

func (d data) Admit(ctx context.Context, t fencelock.Token) error { return d.fence.Admit(ctx, "a", t) }

func (d data) Read(ctx context.Context) (string, error) {
	r, err := d.fence.Get(ctx, "a")
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	if err != nil {
		return "", err
	}
	defer r.Close()
	text, err := io.ReadAll(r)
	return string(text), err
}

func (d data) Write(ctx context.Context, t fencelock.Token, text string) error {
	switch strings.Count(text, "\n") % 3 {
	case 0:
		return d.fence.Put(ctx, "a", t, []byte(text))
	case 1:
		if err := d.fence.Prune(ctx, "a", t); err != nil {
			return err
		}
	}
	return d.fence.Upload(ctx, "a", t, d.uploads(text))
}

func TestStoppedAndKilledWritersLoseNoUpdate(t *testing.T) {
	onEachServer(t, func(t *testing.T, b bucket) {
		const updates = 20
		d, err := openData(b.addr+"/"+b.name, newTransport(t))
		require.NoError(t, err)
		testfence.Run(t, d, b.addr+"/"+b.name, updates)
	})
}
