package fencelock_test

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/mem"
	"github.com/fencelock/fencelock/semaphore"
)

func ExampleLister() {
	locker, _ := mem.New(mem.NewServer(), fencelock.Holder("web-3"))
	ctx := context.Background()
	defer locker.Close(ctx)
	for _, name := range []string{"orders/7", "report"} {
		if _, err := locker.Acquire(ctx, name); err != nil {
			fmt.Println(err)
		}
	}
	for entry, err := range locker.List(ctx, "orders/") {
		fmt.Println(entry.Name, entry.Holder, err)
	}
	// Output: orders/7 web-3 <nil>
}

// A request takes a lock, and a job in another process ends it. MinHold keeps the lock after the
// request has released it, and the job calls Break with the token.
//
//   - Nothing renews the lock in between, so MinHold must be longer than the job and its time in
//     the queue together. If the lock has already expired, Break does not harm the next holder.
//   - If the job ends before the request does, the request gets ErrLost with Finished. Do not
//     repeat enqueue, because it has succeeded.
//   - The lock also stays held if enqueue fails, so call Break in that case.
//   - Do not use a session lock, because it would end when the process of the request exits.
func ExampleMinHold_backgroundJob() {
	ctx, server, fence := context.Background(), mem.NewServer(), mem.NewFence()
	jobs := make(chan fencelock.Token, 1)
	enqueue := func(_ context.Context, token fencelock.Token) error {
		jobs <- token
		return nil
	}
	export := func(ctx context.Context, token fencelock.Token) error {
		return fence.Write(ctx, "export/7", token, func() error { return nil }) // stores the export
	}

	request := func(locker fencelock.Locker) error {
		// In the request. enqueue stores the token with the job.
		return fencelock.WithLock(ctx, locker, "export/7", enqueue, fencelock.Wait(0), fencelock.MinHold(time.Hour))
	}
	job := func(ctx context.Context, locker fencelock.Breaker, token fencelock.Token) error {
		// In the job, in any process. export writes behind a fence.
		err := export(ctx, token)
		ending, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second) // ctx may have ended
		defer cancel()
		return errors.Join(err, locker.Break(ending, "export/7", token))
	}

	web, _ := mem.New(server) // in production, New of another backend
	otherWeb, _ := mem.New(server)
	worker, _ := mem.New(server)
	fmt.Println(request(web), web.Close(ctx))
	fmt.Println(errors.Is(request(otherWeb), fencelock.ErrHeld))
	fmt.Println(job(ctx, worker, <-jobs))
	fmt.Println(request(otherWeb))

	cancelled, cancel := context.WithCancel(ctx)
	cancel()
	fmt.Println(errors.Is(job(cancelled, worker, <-jobs), context.Canceled), server.Held())
	// Output:
	// <nil> <nil>
	// true
	// <nil>
	// <nil>
	// true []
}

// At most twenty callers, in all processes together, ask a service at the same time.
func Example_semaphore() {
	locker, _ := mem.New(mem.NewServer()) // in production, New of another backend
	ctx := context.Background()
	ask := func(context.Context, fencelock.Token) error { return nil }

	slots := semaphore.New(locker, 20) // at start-up; share it, as you share the Locker
	err := fencelock.WithLock(ctx, slots, "geocoder", ask, fencelock.Wait(5*time.Second))
	fmt.Println(err)
	// Output: <nil>
}
