package adapters

import (
	"context"
	"strings"
	"sync"
	"time"

	"github.com/gofiber/fiber/v3"
	"github.com/gofiber/fiber/v3/middleware/idempotency"

	"github.com/fencelock/fencelock"
)

// fiberLocker implements idempotency.Locker. It is the pattern for any interface that unlocks by key.
//
// After a lock was lost, this process can get the same key again before the first caller has
// unlocked it. Unlock cannot tell its callers apart, so it releases the oldest lock. The newest
// one then stays held until all callers have unlocked.
//
// Clients choose the names of the locks, so pass a Locker with a Prefix of its own, with which no
// other Locker's prefix begins. Otherwise a client can take any lock of your service. Stop all
// instances before you change a Prefix, and allow the new one in Redis's ACL.
//
// Close releases the locks of Acquire at once, so stop the HTTP server before you close the Locker.
type fiberLocker struct {
	locker fencelock.Locker

	mu   sync.Mutex
	held map[string][]fencelock.Lock // by key, the oldest lock first
}

func newFiberLocker(locker fencelock.Locker) *fiberLocker {
	return &fiberLocker{locker: locker, held: make(map[string][]fencelock.Lock)}
}

func (l *fiberLocker) Lock(key string) error {
	lock, err := l.locker.Acquire(context.Background(), key, fencelock.Wait(10*time.Second),
		fencelock.TTL(10*time.Second)) // omit it on ZooKeeper and for SQL session locks
	if err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.held[strings.Clone(key)] = append(l.held[key], lock) // key may point into a reused buffer
	return nil
}

func (l *fiberLocker) Unlock(key string) error {
	lock, ok := l.removeOldest(key)
	if !ok {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	return lock.Release(ctx) // after the deadline, the release goes on in the background
}

func (l *fiberLocker) removeOldest(key string) (fencelock.Lock, bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	locks := l.held[key]
	switch len(locks) {
	case 0:
		return nil, false
	case 1:
		delete(l.held, key)
	default:
		l.held[strings.Clone(key)] = locks[1:] // an assignment also replaces the stored key
	}
	return locks[0], true
}

// Clients choose the keys, so pass a Locker with a Prefix of its own. Otherwise they can take any
// lock of your service. Stop all instances of a running service before you change its Prefix.
func useIdempotency(app *fiber.App, locker fencelock.Locker, responses fiber.Storage) {
	app.Use(idempotency.New(idempotency.Config{Lock: newFiberLocker(locker), Storage: responses}))
}
