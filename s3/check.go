package s3

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	mathrand "math/rand/v2"
	"time"

	"github.com/fencelock/fencelock/cas"
)

const (
	// checkObjects is how many objects the checks choose from. Processes that start together must
	// seldom meet, because some servers let only one write a second to a key through. And the number
	// must be bounded, because we may have no permission to delete.
	checkObjects = 256

	wrongETag = `"00000000000000000000000000000000"`

	maxRounds = 50 // of a loop that ends unless others write at the same time

	// maxRefusals is how often a write with a true condition may fail in the check. A server may
	// refuse one because it has met another.
	maxRefusals = 8
)

var errIgnored = errors.New("the server ignores the conditions of writes, so it can neither lock nor fence")

// checkOnce returns nil if the server honours conditional writes. It remembers success and an
// ignored condition. Any other failure may pass, so the next call checks again.
func (f *folder) checkOnce(ctx context.Context) error {
	select {
	case f.checking <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}
	defer func() { <-f.checking }()
	if !f.checked {
		f.verdict = f.check(ctx)
		f.checked = f.verdict == nil || errors.Is(f.verdict, errIgnored)
	}
	return f.verdict
}

func (f *folder) check(ctx context.Context) error {
	checkPath := fmt.Sprintf("checks/%02x", mathrand.N(checkObjects))
	// The first create may succeed. Either way, the object exists afterwards.
	accepted, err := f.accepts(ctx, checkPath, "")
	if err != nil {
		return err
	}
	type probe struct{ what, path, etag string }
	probes := []probe{
		{"If-Match with a wrong ETag", checkPath, wrongETag},
		{"If-Match on a missing object", "checks/missing-" + rand.Text(), wrongETag},
	}
	if accepted {
		probes = append(probes, probe{"If-None-Match on an object that exists", checkPath, ""})
	}
	for _, p := range probes {
		if accepted, err = f.accepts(ctx, p.path, p.etag); err != nil {
			return err
		}
		if accepted {
			return fmt.Errorf("%s: %w: %w: it has accepted %s", f.url(""), cas.ErrDenied, errIgnored, p.what)
		}
	}
	return f.checkTrueCondition(ctx, checkPath)
}

// checkTrueCondition returns nil if a write with the right ETag succeeds. Otherwise every write
// would look like a conflict, and Acquire would never return.
//
// A refusal is correct if another process was faster, or if the SDK has repeated our write. Every
// write has new bytes, so the ETag has changed then, which shows that such a write has succeeded.
func (f *folder) checkTrueCondition(ctx context.Context, checkPath string) error {
	var tried string
	for round := range maxRefusals {
		s, err := f.get(ctx, checkPath)
		if err != nil || tried != "" && s.Version != "" && s.Version != tried {
			return err
		}
		tried = s.Version // if the object is missing, we create it again
		accepted, err := f.accepts(ctx, checkPath, tried)
		if err != nil || accepted && tried != "" {
			return err
		}
		if err = pause(ctx, round); err != nil {
			return err
		}
	}
	return fmt.Errorf("%s: %w: it refuses a write whose condition is true, so it can neither lock nor fence",
		f.url(checkPath), cas.ErrDenied)
}

// accepts reports whether the server carries out a conditional write. A race says nothing about the
// condition, so the write is then repeated.
func (f *folder) accepts(ctx context.Context, path, etag string) (bool, error) {
	for round := range maxRounds {
		_, err := f.putIf(ctx, path, []byte(`{"nonce":"`+rand.Text()+`"}`), etag)
		switch {
		case isRefusal(err):
			return false, nil
		case !isRace(err):
			return err == nil, f.explain(path, err)
		}
		if err = pause(ctx, round); err != nil {
			return false, err
		}
	}
	return false, f.busy(path)
}

func (f *folder) busy(path string) error {
	return fmt.Errorf("%s: others wrote to it during each of %d attempts", f.url(path), maxRounds)
}

// pause is exponential backoff with jitter, up to half a second. This module does not import
// internal/backoff, because it must compile with later versions of the root module.
func pause(ctx context.Context, round int) error {
	select {
	case <-time.After(mathrand.N(2 * time.Millisecond << min(round, 8))):
	case <-ctx.Done():
	}
	return ctx.Err()
}
