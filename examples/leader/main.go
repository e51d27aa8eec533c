// Command leader shows the use of package elect. Start it in two or three terminals. One of the
// processes leads, and writes a plan every second. Stop it with Ctrl-C or kill it, and another one
// takes over.
//
//	go -C examples run ./leader redis://localhost:6379
//
// Any other backend works in the same way: only run would open another Locker and another fence.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/elect"
	"github.com/fencelock/fencelock/redis"
)

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: leader redis://host:port")
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, os.Args[1]); err != nil && !errors.Is(err, context.Canceled) {
		log.Fatal(err)
	}
}

func run(ctx context.Context, url string) error {
	options, err := goredis.ParseURL(url)
	if err != nil {
		return err
	}
	client := goredis.NewClient(options)
	defer client.Close()
	locker, err := redis.New(client, fencelock.TTL(5*time.Second))
	if err != nil {
		return err
	}
	defer func() { // leaves the server's queue before the process exits
		closing, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
		defer cancel()
		if err := locker.Close(closing); err != nil {
			log.Print(err)
		}
	}()
	fence, err := redis.NewFence(client)
	if err != nil {
		return err
	}

	return elect.New(locker, "leader").Run(ctx, func(ctx context.Context, token fencelock.Token) error {
		for n := 1; ; n++ {
			err := fence.Set(ctx, "leader", token, "{leader}:plan", fmt.Sprintf("plan %d of process %d", n, os.Getpid()))
			switch {
			case errors.Is(err, fencelock.ErrStale):
				return err // another process leads
			case err == nil:
				fmt.Printf("token %d wrote plan %d\n", token, n)
			case ctx.Err() == nil:
				log.Print(err) // we still lead, so try again
			}
			select {
			case <-time.After(time.Second):
			case <-ctx.Done():
				return context.Cause(ctx) // the leadership is lost, or the program should end
			}
		}
	})
}
