package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/fencelock/fencelock"
)

const heldTTL = 30 * time.Second

// holdMany takes the locks. What it returns observes them being held, for whole
// TTLs: each is renewed three times in one, and all at nearly the same time.
func (o order) holdMany(l ours) (observe func() report, err error) {
	locks, began := make([]fencelock.Lock, o.Held), time.Now()
	err = inParallel(o.Goroutines, o.Held, func(i int) (err error) {
		locks[i], err = l.l.Acquire(context.Background(), fmt.Sprint(o.Name, "/", i), fencelock.TTL(heldTTL))
		return err
	})
	if err != nil {
		return nil, err
	}
	took := time.Since(began)
	return func() report {
		before, lasts := usage(), (o.Lasts + heldTTL - 1).Truncate(heldTTL)
		time.Sleep(lasts)
		r := report{CPU: usage() - before, Lasted: lasts, Locks: o.Held, Took: took, Routines: runtime.NumGoroutine()}
		runtime.GC()
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		r.Heap = float64(m.HeapAlloc) / (1 << 20)
		for _, lock := range locks {
			if err := lock.Err(); err != nil {
				r.Failure = err.Error()
			}
		}
		return r
	}, nil
}

// usedNames is what useNames has done for a contender.
type usedNames struct {
	count     int
	bytesEach float64 // by how much the server has grown for each of the names that were added last
}

// useNames has c lock new names on s until it has used n of them.
func (m *machine) useNames(ctx context.Context, s server, c contender, n int) error {
	used := m.used[c.who].count
	if used >= n {
		return nil
	}
	l, err := c.open(s.addrs())
	if err != nil {
		return err
	}
	before := s.size()
	err = inParallel(64, n-used, func(i int) error {
		return cmp.Or(ctx.Err(), once(l, fmt.Sprint("used/", used+i)))
	})
	m.used[c.who] = usedNames{n, float64(s.size()-before) / float64(n-used)}
	return errors.Join(err, l.Close())
}

// inParallel calls f for each number below n, from several goroutines. Each stops at its first error.
func inParallel(goroutines, n int, f func(i int) error) error {
	var next atomic.Int64
	errs := make([]error, goroutines)
	var all sync.WaitGroup
	for g := range errs {
		all.Go(func() {
			for i := int(next.Add(1)) - 1; i < n && errs[g] == nil; i = int(next.Add(1)) - 1 {
				errs[g] = f(i)
			}
		})
	}
	all.Wait()
	return cmp.Or(errs...)
}

// usage is the CPU time that this process has taken so far.
func usage() time.Duration {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		return 0
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}
