package s3

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"

	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/fencelock/fencelock"
)

// maxValue is the most that Put stores. Every Admit of a new token reads and writes it again.
const maxValue = 64 << 10

// Fence keeps one value for each name in a bucket, and protects it from holders that have lost
// their lock. It implements [fencelock.Fence] and is safe for concurrent use. The tokens may come
// from any backend.
//
// A token in the metadata of an object would be no fence, because the ETag ignores metadata. So each
// name has a small head object with the greatest token and the value, or the key of the value.
// Readers go through the head, with [Fence.Get]. If they need a fixed key, there is only a weaker
// form: put the token into the bytes, check it, and write with If-Match. That refuses the old holder
// only after the new one has written.
//
// After an error, a write may or may not have taken effect. That holds even for ErrStale: the SDK
// may have repeated a write that had succeeded before the greater token came. But no write takes
// effect after a call with a greater token has returned nil. Nor does it after a later write with
// the same token has returned nil, provided that the calls with that token do not overlap.
//
// Give each call a context with a deadline. Nothing else ends a request that gets no answer. A write
// that the server throttles is repeated up to five times, at least a second apart.
type Fence struct{ folder *folder }

var _ fencelock.Fence = (*Fence)(nil)

// NewFence returns a fence that keeps its data in the bucket, below dir. The arguments are as for
// [New]. NewFence sends nothing.
func NewFence(client *awss3.Client, bucket, dir string) (*Fence, error) {
	f, err := newFolder(client, bucket, dir)
	if err != nil {
		return nil, fmt.Errorf("fencelock: s3.NewFence: %w", err)
	}
	return &Fence{f}, nil
}

// Admit implements [fencelock.Fence]. It costs two small requests, whatever the size of the value.
func (f *Fence) Admit(ctx context.Context, name string, t fencelock.Token) error {
	_, err := f.update(ctx, name, t, nil)
	return named(name, err)
}

// Put admits t and sets the value, in one step. If t is too low, the error is a
// [*fencelock.StaleError]. For more than 64 KiB, use [Fence.Upload].
func (f *Fence) Put(ctx context.Context, name string, t fencelock.Token, value []byte) error {
	if len(value) > maxValue {
		return named(name, fmt.Errorf("the value has %d bytes, but Put takes at most %d; use Upload", len(value), maxValue))
	}
	_, err := f.update(ctx, name, t, func(h *head) error {
		h.Data, h.Upload = append([]byte{}, value...), "" // nil would mean that there is no value
		return nil
	})
	return named(name, err)
}

// Get opens the value that Put or Upload has set last. The caller must close it. If there is none,
// the error matches [fs.ErrNotExist].
//
// Get needs no token and writes nothing. If you are going to change the value, call Admit first.
func (f *Fence) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	value, err := f.get(ctx, name)
	return value, named(name, err)
}

func (f *Fence) get(ctx context.Context, name string) (io.ReadCloser, error) {
	var missing string
	for range maxRounds {
		h, _, err := f.readHead(ctx, name)
		switch {
		case err != nil:
			return nil, err
		case h.Data != nil:
			return io.NopCloser(bytes.NewReader(h.Data)), nil
		case h.Upload == "":
			return nil, fmt.Errorf("it has no value: %w", fs.ErrNotExist)
		case h.Upload == missing: // not ErrNotExist, after which a caller would start from nothing
			return nil, fmt.Errorf("somebody has deleted its value %s", f.folder.url(uploadsOf(name)+missing))
		}
		path := uploadsOf(name) + h.Upload
		out, err := f.folder.client.GetObject(ctx, &awss3.GetObjectInput{Bucket: &f.folder.bucket, Key: f.folder.key(path)})
		if err == nil {
			return out.Body, nil
		}
		if !isMissing(err) {
			return nil, f.folder.explain(path, err)
		}
		missing = h.Upload // it may have been replaced and pruned since we read the head
	}
	return nil, f.folder.busy(headPath(name))
}

// named adds the name to an error. A *StaleError has it already.
func named(name string, err error) error {
	if err == nil || errors.Is(err, fencelock.ErrStale) {
		return err
	}
	return fmt.Errorf("fencelock: fence %.200q: %w", name, err)
}
