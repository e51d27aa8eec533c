// Package casrecord is the stored format of a lock of package cas. Package kube reads it, too, to
// mirror it in the spec of a Lease.
package casrecord

import (
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/fencelock/fencelock"
)

const (
	format = 1

	// maxToken is far above any time in microseconds, and far enough from an overflow.
	maxToken = 1 << 62
)

// ErrInvalid means that data is not a Record. Nobody may overwrite such data.
var ErrInvalid = errors.New("the record is damaged, or not a lock of this version of fencelock")

// Record is the state of one lock.
type Record struct {
	Owner  string        `json:"owner,omitempty"` // the attempt that has the lock; empty if it is free
	Holder string        `json:"holder,omitempty"`
	TTL    time.Duration `json:"ttl,omitempty"`  // in nanoseconds, from the write of this version
	Kept   bool          `json:"kept,omitempty"` // Owner has released the lock, and MinHold keeps it

	// First and Last are the tokens of the latest grant. Last is zero before the first grant.
	First fencelock.Token `json:"first,omitempty"`
	Last  fencelock.Token `json:"last,omitempty"`

	// Cut says that grants up to this token may have ended without a release. All later ones,
	// except the present one, were released.
	Cut fencelock.Token `json:"cut,omitempty"`

	// Nonce is new in every write, so that no version comes back: an ETag of S3 depends only on the
	// bytes, and Kubernetes ignores a write that changes nothing.
	Nonce string `json:"nonce"`
}

type stored struct {
	Format int `json:"fencelock"`
	Record
}

// Encode returns r as JSON.
func (r Record) Encode() []byte {
	data, _ := json.Marshal(stored{format, r}) // strings and numbers cannot fail
	return data
}

// Decode is the reverse of Encode. Its error matches ErrInvalid.
func Decode(data []byte) (Record, error) {
	var s stored
	if json.Unmarshal(data, &s) != nil || s.Format != format || !s.plausible() {
		return Record{}, fmt.Errorf("%w: %.80q", ErrInvalid, data)
	}
	return s.Record, nil
}

func (r Record) plausible() bool {
	return 0 <= r.First && r.First <= r.Last && r.Last < maxToken && (r.Owner == "" || r.TTL > 0)
}
