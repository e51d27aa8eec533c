package groupcommit

import (
	"context"
	"fmt"
	"strconv"
	"sync"
	"testing"
)

// BenchmarkBacklog lets all callers wait at once, for one key or each for its own. Time and memory
// should grow linearly with the callers.
func BenchmarkBacklog(b *testing.B) {
	for _, callers := range []int{10_000, 100_000} {
		for _, keys := range []int{1, callers} {
			b.Run(fmt.Sprintf("callers=%d/keys=%d", callers, keys), func(b *testing.B) {
				b.ReportAllocs()
				for b.Loop() {
					serveBacklog(b, callers, keys)
				}
			})
		}
	}
}

func serveBacklog(b *testing.B, callers, keys int) {
	var started, served sync.WaitGroup
	started.Add(callers)
	work := locked(0, echo)
	q := New(func(ctx context.Context, key string, take taker) error {
		started.Wait()
		return work(ctx, key, take)
	}, Config{})
	for i := range callers {
		served.Go(func() {
			started.Done()
			if _, err := q.Do(b.Context(), strconv.Itoa(i%keys), i); err != nil {
				b.Error(err)
			}
		})
	}
	served.Wait()
}
