package main

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"runtime"
	"slices"
	"sync/atomic"
	"time"

	"github.com/fencelock/fencelock"
)

// served is what the worker of a service reports.
type served struct {
	Succeeded []int  `json:"succeeded"`        // jobs, by the second of their arrival
	Leader    string `json:"leader,omitempty"` // see lead
	Routines  int    `json:"peak_goroutines"`

	// Lag is the longest that an arrival was late. If it is large, the processor was the limit.
	Lag int64 `json:"lag_ms"`
}

// serve is the main function of a worker in the workload recovery. It closes nothing, because an
// overloaded client can take long to close, and the process ends anyway.
func (o order) serve(in io.Reader, out io.Writer) error {
	runtime.GOMAXPROCS(1) // the idle threads of many workers would spin
	i := slices.IndexFunc(services, func(s service) bool { return s.who == o.Who })
	if i < 0 {
		return fmt.Errorf("there is no service with the name %q", o.Who)
	}
	s, ctx := services[i], context.Background()
	h, err := s.open(ctx, o.Addrs)
	if err != nil {
		return err
	}
	job := func(ctx context.Context) error { return h.job(ctx, newNames(s.names)) }
	err = inParallel(servicePool, servicePool*warmUpJobs, func(int) error { return job(ctx) })
	if err != nil {
		return err
	}
	if err = awaitStart(in, out); err != nil {
		return err
	}
	over, leader := make(chan struct{}), make(chan string, 1)
	time.AfterFunc(seconds(o.Overload.Before-1), func() { leader <- lead(h.locker, over) })
	got := offer(o.Overload.rates(s.rate()), job)
	close(over)
	got.Leader = <-leader
	return json.NewEncoder(out).Encode(report{Served: got})
}

func newNames(n int) []string {
	names, stem := make([]string, n), rand.Text()
	for i := range names {
		names[i] = fmt.Sprintf("%s/%02d", stem, i)
	}
	return names
}

// offer starts rates[i] evenly spaced jobs in second i, and returns after the last deadline.
func offer(rates []int, job func(context.Context) error) (got served) {
	succeeded, start := make([]atomic.Int64, len(rates)), time.Now()
	for second, rate := range rates {
		for i := range rate {
			arrival := start.Add(seconds(second) + seconds(i)/time.Duration(rate))
			time.Sleep(time.Until(arrival))
			got.Lag = max(got.Lag, time.Since(arrival).Milliseconds())
			got.Routines = max(got.Routines, runtime.NumGoroutine())
			go func() {
				ctx, cancel := context.WithDeadline(context.Background(), arrival.Add(jobDeadline))
				defer cancel()
				if job(ctx) == nil && ctx.Err() == nil {
					succeeded[second].Add(1)
				}
			}()
		}
	}
	time.Sleep(jobDeadline)
	for second := range succeeded {
		got.Succeeded = append(got.Succeeded, int(succeeded[second].Load()))
	}
	return got
}

// lead holds a lock until the run is over, and says what became of it. It is called a second before
// the overload. The default TTL then outlasts the stall, so the lock is lost only if its renewal
// still does not get through afterwards.
func lead(l fencelock.Locker, over <-chan struct{}) string {
	if l == nil {
		return ""
	}
	lock, err := l.Acquire(context.Background(), rand.Text(), fencelock.Wait(jobDeadline))
	if err != nil {
		return "never"
	}
	<-over
	if lock.Err() != nil {
		return "lost"
	}
	return "kept"
}
