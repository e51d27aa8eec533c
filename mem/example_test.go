package mem_test

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/mem"
)

func Example() {
	ctx := context.Background()
	locker, err := mem.New(mem.NewServer())
	if err != nil {
		fmt.Println(err)
		return
	}
	defer locker.Close(ctx)

	err = fencelock.WithLock(ctx, locker, "invoices/2026-11", func(ctx context.Context, token fencelock.Token) error {
		fmt.Println("held:", token > 0)
		return nil
	})
	fmt.Println("error:", err)
	// Output:
	// held: true
	// error: <nil>
}

// A process is paused for longer than its TTL. Its lock expires, and another process
// gets the lock and changes the data. When the first process runs again, it still tries
// to write. The fence refuses that write.
func Example_pausedHolder() {
	ctx := context.Background()
	server, fence := mem.NewServer(), mem.NewFence()
	first, _ := mem.New(server, fencelock.TTL(100*time.Millisecond))
	second, _ := mem.New(server)
	defer first.Close(ctx)
	defer second.Close(ctx)

	stock := 10
	write := func(ctx context.Context, token fencelock.Token, n int) error {
		return fence.Write(ctx, "stock", token, func() error { stock = n; return nil })
	}

	err := fencelock.WithLock(ctx, first, "stock", func(_ context.Context, token fencelock.Token) error {
		if err := fence.Admit(ctx, "stock", token); err != nil { // do this before you read the data
			return err
		}
		seen := stock

		first.Link().Freeze() // nothing reaches the server any more, as if the process were paused
		err := fencelock.WithLock(ctx, second, "stock", func(ctx context.Context, token fencelock.Token) error {
			if err := fence.Admit(ctx, "stock", token); err != nil {
				return err
			}
			return write(ctx, token, stock-1)
		})
		fmt.Println("second:", err)
		first.Link().Heal() // the process runs again

		return write(ctx, token, seen-1)
	})
	fmt.Println("first is refused:", errors.Is(err, fencelock.ErrStale), "and has lost:", errors.Is(err, fencelock.ErrLost))
	fmt.Println("stock:", stock)
	// Output:
	// second: <nil>
	// first is refused: true and has lost: true
	// stock: 9
}

// Test that your code stops when it loses the lock.
func ExampleServer_Expire() {
	server := mem.NewServer()
	locker, _ := mem.New(server, fencelock.TTL(time.Second))
	defer locker.Close(context.Background())

	err := fencelock.WithLock(context.Background(), locker, "report", func(ctx context.Context, _ fencelock.Token) error {
		server.Expire("report")
		select {
		case <-ctx.Done(): // the lock is lost, so stop working
			return context.Cause(ctx)
		case <-time.After(10 * time.Second):
			return nil
		}
	})
	fmt.Println(errors.Is(err, fencelock.ErrLost))
	// Output: true
}

// Test what your code does while another process holds the lock.
func ExampleServer_Steal() {
	ctx := context.Background()
	server := mem.NewServer()
	locker, _ := mem.New(server)
	defer locker.Close(ctx)

	server.Steal("report", time.Hour)
	_, err := locker.TryAcquire(ctx, "report")
	fmt.Println(errors.Is(err, fencelock.ErrHeld))
	// Output: true
}

// Test what your code does while the server does not answer.
func ExampleServer_Pause() {
	server := mem.NewServer()
	locker, _ := mem.New(server)
	defer locker.Close(context.Background())

	server.Pause()
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Millisecond)
	defer cancel()
	_, err := locker.Acquire(ctx, "report")
	fmt.Println(errors.Is(err, context.DeadlineExceeded), errors.Is(err, fencelock.ErrHeld))
	server.Resume()
	// Output: true false
}
