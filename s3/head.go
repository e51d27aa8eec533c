package s3

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/cas"
	"github.com/fencelock/fencelock/internal/option"
)

const headFormat = 1

// head is the small object that a Fence keeps for each name, and changes by compare-and-swap.
type head struct {
	Format int             `json:"fencelock"`
	Token  fencelock.Token `json:"token"` // the greatest that was admitted

	// The value is Data or the object Upload. Before the first write, they are nil and empty.
	Data   []byte `json:"data"`
	Upload string `json:"upload,omitempty"`

	// Generation counts the calls of Prune. Only an upload of the present one can become the value.
	Generation uint64 `json:"generation,omitempty"`

	// Nonce is new in every change, so that no ETag comes back.
	Nonce string `json:"nonce"`
}

func dirOf(name string) string    { return "fences/" + cas.SafeName(name) + "/" }
func headPath(name string) string { return dirOf(name) + "head" }

// readHead returns an empty ETag if name has no head yet.
func (f *Fence) readHead(ctx context.Context, name string) (h head, etag string, err error) {
	if name == "" {
		return head{}, "", errors.New("the name is empty")
	}
	s, err := f.folder.get(ctx, headPath(name))
	if err != nil || s.Version == "" {
		return head{}, "", err
	}
	if json.Unmarshal(s.Data, &h) != nil || h.Format != headFormat || h.Token < 1 {
		return head{}, "", fmt.Errorf("%s is damaged, or not a fence of this version of fencelock", f.folder.url(headPath(name)))
	}
	return h, s.Version, nil
}

// update admits t and applies change to the head, in one write. change may be nil. update returns
// the head that results.
func (f *Fence) update(ctx context.Context, name string, t fencelock.Token, change func(*head) error) (head, error) {
	if t < 1 {
		return head{}, fmt.Errorf("the token is %d, but tokens are positive; pass the value of Lock.Token", t)
	}
	if len(name) > option.MaxName { // only for writes, so that Get opens whatever is stored
		return head{}, fmt.Errorf("the name has %d bytes, at most %d are allowed", len(name), option.MaxName)
	}
	var sent string // the nonce of our last write
	for round := range maxRounds {
		h, etag, err := f.readHead(ctx, name)
		switch {
		case err != nil:
			return head{}, err
		case h.Token > t:
			return head{}, &fencelock.StaleError{Name: strings.Clone(name), Have: t, Want: h.Token}
		case h.Token == t && change == nil:
			return h, nil
		case sent != "" && h.Nonce == sent: // the SDK has repeated our write, and met the first one
			return h, nil
		}
		sent = rand.Text()
		h.Format, h.Token, h.Nonce = headFormat, t, sent
		if change != nil {
			if err = change(&h); err != nil {
				return head{}, err
			}
		}
		data, err := json.Marshal(h)
		if err != nil {
			return head{}, err
		}
		if err = f.folder.putPatiently(ctx, headPath(name), data, etag); !errors.Is(err, cas.ErrConflict) {
			return h, err
		}
		if err = pause(ctx, round); err != nil {
			return head{}, err
		}
	}
	return head{}, f.folder.busy(headPath(name))
}
