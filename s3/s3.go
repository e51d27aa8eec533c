// Package s3 provides a fence for data in an S3 bucket, and fenced locks that need only a bucket.
// It uses your client of aws-sdk-go-v2, with its credentials, endpoint and retries. It is a module
// of its own.
//
// The Locker is that of package [cas], whose comment says what it promises. In particular, the first
// use of a name waits for about two seconds, one object stays for each name, and waiters poll.
//
// Some servers accept the conditions of a write and ignore them. So before its first write, each
// Locker and Fence tests the server with five or six requests, and refuses one that fails. That
// does not show whether the conditions are atomic. The Locker's Check races writes to find out, and
// adds the findings "conditions" and "rights". All processes must use one bucket, never a replica.
//
// The package is tested against gofakes3, and by make test-long also against SeaweedFS 4.18. It has
// not run against Amazon S3 itself. See [docs/s3.md] for the servers that are unsafe, the IAM
// actions and the costs.
//
// These are the requests that you pay for:
//
//	                                                GET or HEAD  PUT
//	lock and release a known name                   1            2
//	renewal, every third of the TTL                 0            1
//	waiting, per second                             about 1      0
//	Admit of a new token, or Put                    1            1
//	Upload after Admit, without your own requests   3            1
//	the test of conditional writes                  1            4 or 5
//
// The objects are DIR/locks/NAME, DIR/fences/NAME/head and DIR/fences/NAME/uploads/…, with names from
// [cas.SafeName], and at most 256 in DIR/checks/.
//
// [docs/s3.md]: https://github.com/fencelock/fencelock/blob/main/docs/s3.md
package s3

import (
	"context"
	"fmt"

	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/cas"
)

// New returns a Locker that keeps its locks in the bucket, below dir. dir is a path such as
// "fencelock/", or empty for the top of the bucket; a Fence may have the same. The options are those
// of [cas.New]. New sends nothing, and the Locker does not change the client.
func New(client *awss3.Client, bucket, dir string, opts ...fencelock.Option) (*cas.Locker, error) {
	f, err := newFolder(client, bucket, dir)
	if err != nil {
		return nil, fmt.Errorf("fencelock: s3.New: %w", err)
	}
	return cas.New(store{f}, opts...)
}

// store keeps each record in an object, with the ETag as its version.
type store struct{ folder *folder }

const locksDir = "locks/"

// Get implements cas.Store.
func (s store) Get(ctx context.Context, key string) (cas.Snapshot, error) {
	return s.folder.get(ctx, locksDir+key)
}

// Put implements cas.Store.
func (s store) Put(ctx context.Context, key string, data []byte, version string) (string, error) {
	return s.folder.put(ctx, locksDir+key, data, version)
}
