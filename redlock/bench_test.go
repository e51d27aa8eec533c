package redlock

import (
	"context"
	"fmt"
	"testing"

	"github.com/fencelock/fencelock"
)

// BenchmarkSolo is one goroutine that acquires and releases one name, on the
// usual numbers of nodes.
func BenchmarkSolo(b *testing.B) {
	for _, n := range []int{1, 3, 5} {
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			l := dial(b, start(b, n).addrs())
			cycle(b, l, "x")
			for b.Loop() {
				cycle(b, l, "x")
			}
		})
	}
}

// BenchmarkParallel is many goroutines with a name each.
func BenchmarkParallel(b *testing.B) {
	l := dial(b, start(b, 5).addrs())
	b.SetParallelism(32)
	b.RunParallel(func(pb *testing.PB) {
		name := fmt.Sprintf("%p", pb)
		for pb.Next() {
			cycle(b, l, name)
		}
	})
}

func cycle(b *testing.B, l fencelock.Locker, name string) {
	lock, err := l.Acquire(context.Background(), name)
	if err == nil {
		err = lock.Release(context.Background())
	}
	if err != nil {
		b.Fatal(err)
	}
}
