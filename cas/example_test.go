package cas_test

import (
	"context"
	"crypto/rand"
	"fmt"
	"log"
	"sync"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/cas"
)

// mapStore is a complete Store. In a real one, the server does what happens under the mutex, and
// the times come from its clock.
type mapStore struct {
	mu      sync.Mutex
	records map[string]cas.Snapshot
}

func (s *mapStore) Get(ctx context.Context, key string) (cas.Snapshot, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	record := s.records[key] // without a Version if it is missing
	record.Now = time.Now()
	return record, ctx.Err()
}

func (s *mapStore) Put(_ context.Context, key string, data []byte, version string) (string, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.records[key].Version != version {
		return "", cas.ErrConflict
	}
	record := cas.Snapshot{Data: data, Version: rand.Text(), Written: time.Now()}
	s.records[key] = record
	return record.Version, nil
}

func Example() {
	locker, err := cas.New(&mapStore{records: map[string]cas.Snapshot{}})
	if err != nil {
		log.Fatal(err)
	}
	err = fencelock.WithLock(context.Background(), locker, "report", func(_ context.Context, token fencelock.Token) error {
		fmt.Println("has a token:", token > 0)
		return nil
	})
	if err != nil {
		log.Fatal(err)
	}
	// Output: has a token: true
}
