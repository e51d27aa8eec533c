package gocronlock_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/go-co-op/gocron/v2"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/elect"
	"github.com/fencelock/fencelock/gocronlock"
	"github.com/fencelock/fencelock/mem"
)

func ExampleLocker() {
	locker, _ := mem.New(mem.NewServer()) // in production, New of another backend

	s, err := gocron.NewScheduler(gocron.WithDistributedLocker(
		gocronlock.Locker(locker, fencelock.MinHold(time.Minute))))
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(s.Shutdown())
	// Output: <nil>
}

// Each replica counts an interval from its own start, so the lock must cover nearly all of it.
func ExampleLocker_interval() {
	locker, _ := mem.New(mem.NewServer()) // in production, New of another backend
	s, err := gocron.NewScheduler()
	if err != nil {
		log.Fatal(err)
	}
	report := func() {}

	const period = 10 * time.Minute
	_, err = s.NewJob(gocron.DurationJob(period), gocron.NewTask(report), gocron.WithName("report"),
		gocron.WithDistributedJobLocker(gocronlock.Locker(locker, fencelock.MinHold(period-5*time.Second))))
	fmt.Println(err, s.Shutdown())
	// Output: <nil> <nil>
}

func ExampleElector() {
	locker, _ := mem.New(mem.NewServer()) // in production, New of another backend
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	stopped := make(chan error, 1)

	election := elect.New(locker, "scheduler")
	go func() {
		stopped <- election.Run(ctx, func(ctx context.Context, _ fencelock.Token) error {
			<-ctx.Done() // lead until the lock is lost or the program stops
			return context.Cause(ctx)
		})
	}()
	s, err := gocron.NewScheduler(gocron.WithDistributedElector(gocronlock.Elector(election)))
	if err != nil {
		log.Fatal(err)
	}

	// To shut down, wait for the jobs, end the election, and close the Locker with a deadline.
	fmt.Println(s.Shutdown())
	stop()
	if err = <-stopped; err != nil && !errors.Is(err, context.Canceled) {
		log.Print(err)
	}
	closing, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	fmt.Println(locker.Close(closing))
	// Output:
	// <nil>
	// <nil>
}
