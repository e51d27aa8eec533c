package redis

import (
	"errors"
	"fmt"
	"strings"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/fencelock/fencelock/internal/claim"
)

// Tx reads and writes string keys for the function of [Fence.Update]. It keeps the writes until the
// function returns, and its reads see them. A method that fails makes the whole Update fail, even if
// the function ignores that. A missing key is no failure.
//
// A Tx is not safe for concurrent use, and panics if it is used after its function has returned.
type Tx struct {
	claims claim.List
	read   func(keys []string) ([]any, error) // through the fence

	reads      map[string]entry // as the server has returned them
	writes     map[string]entry
	roundTrips int
	err        error // the first failure
	done       bool
}

// entry is the state of a key. The zero entry is a missing key.
type entry struct {
	exists     bool
	value      string
	expiration time.Duration // as for Tx.Set, so KeepTTL stands for the expiry on the server
}

// entryOf converts one of the values that Fence.read returns.
func entryOf(value any) entry {
	if s, exists := value.(string); exists {
		return entry{exists: true, value: s, expiration: goredis.KeepTTL}
	}
	return entry{}
}

func newTx(claims claim.List, read func(keys []string) ([]any, error)) *Tx {
	return &Tx{claims: claims, read: read, reads: map[string]entry{}, writes: map[string]entry{}}
}

func (tx *Tx) run(fn func(*Tx) error) error {
	defer func() { tx.done = true }()
	return fn(tx)
}

// Get reads key as [Fence.Get] does. The error is go-redis's Nil if the key is missing.
func (tx *Tx) Get(key string) *goredis.StringCmd { return tx.GetMany(key)[0] }

// GetMany is [Tx.Get] for many keys, in one round trip. The result at index i belongs to keys[i].
// A later Get of one of these keys needs no round trip.
func (tx *Tx) GetMany(keys ...string) []*goredis.StringCmd {
	tx.mustBeOpen()
	if tx.err == nil {
		tx.err = tx.fetch(keys)
	}
	results := make([]*goredis.StringCmd, len(keys))
	for i, key := range keys {
		switch e, _ := tx.known(key); {
		case tx.err != nil:
			results[i] = goredis.NewStringResult("", tx.err)
		case !e.exists:
			results[i] = goredis.NewStringResult("", goredis.Nil)
		default:
			results[i] = goredis.NewStringResult(e.value, nil)
		}
	}
	return results
}

// fetch reads those of keys that tx does not know yet.
func (tx *Tx) fetch(keys []string) error {
	var unknown []string
	for _, key := range keys {
		if _, ok := tx.known(key); !ok {
			unknown = append(unknown, strings.Clone(key))
		}
	}
	if len(unknown) == 0 {
		return nil
	}
	values, err := tx.read(unknown)
	if err != nil {
		return err
	}
	tx.roundTrips++
	for i, key := range unknown {
		tx.reads[key] = entryOf(values[i])
	}
	return nil
}

// known returns the state of key as the function sees it, if that has read or written the key.
func (tx *Tx) known(key string) (e entry, ok bool) {
	if e, ok = tx.writes[key]; !ok {
		e, ok = tx.reads[key]
	}
	return e, ok
}

// Set sets key to a value of a type that [Fence.Set] takes. The expiration is one of these:
//
//   - At least a millisecond. It counts from the write, as for [Fence.SetEx].
//   - 0, for a key that never expires.
//   - go-redis's KeepTTL, which leaves the expiry as it is. The function must have found the key
//     with Get, or have set it. Otherwise a key that has just expired would come back for good.
func (tx *Tx) Set(key string, value any, expiration time.Duration) {
	tx.mustBeOpen()
	if tx.err != nil {
		return
	}
	s, valueErr := text(value)
	expiration, expirationErr := tx.expirationOf(key, expiration)
	if err := errors.Join(valueErr, expirationErr); err != nil {
		tx.err = fmt.Errorf("fencelock: fence %.80q: Set of the key %.80q: %w", tx.claims, key, err)
		return
	}
	tx.writes[strings.Clone(key)] = entry{exists: true, value: s, expiration: expiration}
}

// expirationOf checks the expiration that Set has got for key, and returns the one to write.
func (tx *Tx) expirationOf(key string, wanted time.Duration) (time.Duration, error) {
	if wanted == 0 || wanted >= time.Millisecond {
		return wanted, nil
	}
	if wanted != goredis.KeepTTL {
		return 0, fmt.Errorf("the expiration is %v, but must be 0, KeepTTL or at least 1ms", wanted)
	}
	e, _ := tx.known(key)
	if !e.exists {
		return 0, errors.New("KeepTTL needs a key that tx.Get has found; " +
			"give a new key an expiration, or 0 if it must never expire")
	}
	return e.expiration, nil
}

// Del deletes key, whatever its type. The key may be missing.
func (tx *Tx) Del(key string) {
	tx.mustBeOpen()
	tx.writes[strings.Clone(key)] = entry{}
}

// mustBeOpen panics, because Set and Del have no other way to report that a write is lost.
func (tx *Tx) mustBeOpen() {
	if tx.done {
		panic("fencelock: a redis.Tx was used after its function had returned")
	}
}
