package lease

import (
	"context"
	"strconv"
	"sync"
	"testing"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/option"
)

// The fake server takes almost no time, so these benchmarks measure the engine itself.

func BenchmarkSolo(b *testing.B) {
	l := benchLocker(b)
	b.ReportAllocs()
	for b.Loop() {
		k, err := l.Acquire(b.Context(), "a")
		if err != nil {
			b.Fatal(err)
		}
		_ = k.Release(b.Context())
	}
}

// Many goroutines, each with its own name.
func BenchmarkPar(b *testing.B) {
	l := benchLocker(b)
	var wg sync.WaitGroup
	for i := range 64 {
		name := strconv.Itoa(i)
		wg.Go(func() {
			for range b.N / 64 {
				k, err := l.Acquire(context.Background(), name)
				if err != nil {
					b.Error(err)
					return
				}
				_ = k.Release(context.Background())
			}
		})
	}
	wg.Wait()
}

// Goroutines of one process on one name: nearly all locks are passed on.
func BenchmarkHot(b *testing.B) {
	l := benchLocker(b)
	b.ReportAllocs()
	var wg sync.WaitGroup
	for range 10 {
		wg.Go(func() {
			for range b.N / 10 {
				k, err := l.Acquire(context.Background(), "a")
				if err != nil {
					b.Error(err)
					return
				}
				_ = k.Release(context.Background())
			}
		})
	}
	wg.Wait()
}

func benchLocker(b *testing.B) *Locker {
	set, err := Options("bench.New", option.ForLocker, []fencelock.Option{fencelock.Prefix("")})
	if err != nil {
		b.Fatal(err)
	}
	return New(newServer(), set)
}
