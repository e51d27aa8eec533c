package cas

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/fencelock/fencelock/internal/casrecord"
)

const (
	// clockMargin is how far the difference of two times of the store can be off: one second for
	// rounding, and one for the clocks of different servers.
	clockMargin = 2 * time.Second

	// maxSightings bounds the memory for names that others hold. To forget one only delays a takeover.
	maxSightings = 10_000
)

// records reads and writes the records of a Store, and knows how old they are.
type records struct {
	store       Store
	localExpiry bool

	mu        sync.Mutex
	sightings map[string]sighting // by key
}

// sighting says since when this process knows a version.
type sighting struct {
	version string
	at      time.Time
}

// state is one version of a record.
type state struct {
	casrecord.Record
	version string // empty if there is no record
}

// reading is a state with what the read has shown about time.
type reading struct {
	state
	now time.Time // by the store's clock

	// heldFor is for how long the owner may still have the lock. It is zero if the lock is free.
	heldFor time.Duration

	// tooNewFor is how long the first grant of the record has to wait.
	tooNewFor time.Duration
}

func (rs *records) read(ctx context.Context, key string) (reading, error) {
	asked := time.Now()
	s, err := rs.store.Get(ctx, SafeName(key))
	if err != nil || s.Version == "" {
		return reading{}, err
	}
	rec, err := casrecord.Decode(s.Data)
	if err != nil {
		return reading{}, fmt.Errorf("%s: %w", SafeName(key), err)
	}
	r := reading{state: state{rec, s.Version}, now: s.Now}
	if rec.Owner == "" && rec.Last != 0 {
		rs.forget(key)
		return r, nil
	}
	age := max(0, asked.Sub(rs.firstSeen(key, s.Version)))
	var storeAge time.Duration // up to clockMargin too high
	// A kept lock has been released, so a wrong clock cannot make two holders of it.
	if (!rs.localExpiry || rec.Kept) && !s.Written.IsZero() {
		storeAge = max(0, s.Now.Sub(s.Written))
	}
	if rec.Owner != "" {
		r.heldFor = max(0, rec.TTL-max(age, storeAge-clockMargin))
	}
	if rec.Last == 0 {
		r.tooNewFor = max(0, clockMargin-max(age, storeAge))
	}
	return r, nil
}

// firstSeen returns when this process first got this version of key.
func (rs *records) firstSeen(key, version string) time.Time {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	s, known := rs.sightings[key]
	if s.version == version {
		return s.at
	}
	if rs.sightings == nil {
		rs.sightings = make(map[string]sighting)
	}
	if !known && len(rs.sightings) >= maxSightings {
		for other := range rs.sightings {
			delete(rs.sightings, other)
			break
		}
	}
	s = sighting{version, time.Now()}
	rs.sightings[key] = s
	return s.at
}

func (rs *records) forget(key string) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	delete(rs.sightings, key)
}

// write replaces a version with rec. Even with an error, the result has the nonce that was sent.
func (rs *records) write(ctx context.Context, key string, rec casrecord.Record, version string) (state, error) {
	rec.Nonce = rand.Text()
	next, err := rs.store.Put(ctx, SafeName(key), rec.Encode(), version)
	if err == nil && (next == "" || next == version) {
		err = errors.New("the store has not returned a new version for a write")
	}
	if err == nil {
		rs.forget(key)
	}
	return state{rec, next}, err
}
