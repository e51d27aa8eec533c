package s3

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/fencelock/fencelock"
)

// uploadsOf returns the directory with the uploads of name. Each is called GENERATION-RANDOM.
func uploadsOf(name string) string { return dirOf(name) + "uploads/" }

// Upload sets a value of any size. It admits t and calls upload, which must write one object with
// the given new key to the bucket of the Fence, by any means, including multipart. Then Upload makes
// that object the value, unless a greater token has been admitted. In that case the error is a
// [*fencelock.StaleError].
//
// Objects that were replaced or refused stay in the bucket until [Fence.Prune].
func (f *Fence) Upload(ctx context.Context, name string, t fencelock.Token, upload func(ctx context.Context, key string) error) error {
	if upload == nil {
		return named(name, errors.New("the function that uploads is nil"))
	}
	before, err := f.update(ctx, name, t, nil)
	if err != nil {
		return named(name, err)
	}
	id := fmt.Sprintf("%d-%s", before.Generation, rand.Text())
	path := uploadsOf(name) + id
	if err = upload(ctx, *f.folder.key(path)); err != nil {
		return named(name, err)
	}
	_, absent := f.folder.client.HeadObject(ctx, &awss3.HeadObjectInput{Bucket: &f.folder.bucket, Key: f.folder.key(path)})
	_, err = f.update(ctx, name, t, func(h *head) error {
		switch {
		case h.Generation != before.Generation:
			return errors.New("the upload has overlapped with Prune; upload again")
		case absent != nil: // only now, because ErrStale or Prune would explain it better
			return fmt.Errorf("looking for the uploaded object: %w", f.folder.explain(path, absent))
		}
		h.Data, h.Upload = nil, id
		return nil
	})
	return named(name, err)
}

// Prune admits t and deletes the uploads of name that are not its value. An Upload that is under
// way then fails. So may a reader that is still downloading a former value: to give readers time,
// call Prune before the next Upload rather than after the last.
func (f *Fence) Prune(ctx context.Context, name string, t fencelock.Token) error {
	return named(name, f.prune(ctx, name, t))
}

// prune begins a new generation first. No earlier upload can become the value after that, so the
// deletions are safe however late they arrive.
func (f *Fence) prune(ctx context.Context, name string, t fencelock.Token) error {
	h, err := f.update(ctx, name, t, func(h *head) error { h.Generation++; return nil })
	if err != nil {
		return err
	}
	client, bucket, dir := f.folder.client, &f.folder.bucket, uploadsOf(name)
	prefix := f.folder.key(dir)
	for pages := awss3.NewListObjectsV2Paginator(client, &awss3.ListObjectsV2Input{Bucket: bucket, Prefix: prefix}); pages.HasMorePages(); {
		page, err := pages.NextPage(ctx)
		if err != nil {
			return f.folder.explain(dir, err)
		}
		for _, object := range page.Contents {
			id, ours := strings.CutPrefix(aws.ToString(object.Key), *prefix)
			if !ours || !h.supersedes(id) {
				continue
			}
			if _, err = client.DeleteObject(ctx, &awss3.DeleteObjectInput{Bucket: bucket, Key: object.Key}); err != nil {
				return f.folder.explain(dir+id, err)
			}
		}
	}
	return nil
}

// supersedes reports whether id is an upload that is not the value and can never become it.
func (h head) supersedes(id string) bool {
	number, _, found := strings.Cut(id, "-")
	generation, err := strconv.ParseUint(number, 10, 64)
	return found && err == nil && generation < h.Generation && id != h.Upload
}
