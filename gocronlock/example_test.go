package gocronlock_test

import (
	"fmt"
	"log"
	"time"

	"github.com/go-co-op/gocron/v2"

	"github.com/fencelock/fencelock/gocronlock"
	"github.com/fencelock/fencelock/mem"
)

func ExampleLocker() {
	locker, _ := mem.New(mem.NewServer()) // in production, New of another backend

	s, err := gocron.NewScheduler(gocron.WithDistributedLocker(
		gocronlock.Locker(locker, time.Minute)))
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
		gocron.WithDistributedJobLocker(gocronlock.Locker(locker, period-5*time.Second)))
	fmt.Println(err, s.Shutdown())
	// Output: <nil> <nil>
}
