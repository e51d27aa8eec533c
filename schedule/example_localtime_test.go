package schedule_test

import (
	"context"
	"fmt"
	"log"
	"time"
	_ "time/tzdata" // for machines without a database of time zones

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/mem"
	"github.com/fencelock/fencelock/schedule"
)

// This job runs every day at 03:00 in Berlin. A day on which the clock changes has one run, too,
// even in a zone where 03:00 is skipped or repeated. All replicas need the same rules for the zone.
func ExampleRun_localTime() {
	zone, err := time.LoadLocation("Europe/Berlin")
	if err != nil {
		log.Fatal(err)
	}
	locker, _ := mem.New(mem.NewServer()) // in production, New of another backend
	defer locker.Close(context.Background())
	ctx, stop := context.WithCancel(context.Background()) // in production, signal.NotifyContext
	defer stop()

	eachNight(ctx, locker, zone, func(_ context.Context, slot time.Time, _ fencelock.Token) error {
		fmt.Println("the report for", slot.In(zone).Format(time.DateOnly))
		return nil
	})
}

// eachNight runs job at 03:00 in zone, until ctx ends.
func eachNight(ctx context.Context, l fencelock.Locker, zone *time.Location, job schedule.Job) {
	start := time.Now().In(zone)
	for year, month, day := start.Date(); ; day++ { // time.Date carries over into the next month
		due := time.Date(year, month, day, 3, 0, 0, 0, zone)
		next := time.Date(year, month, day+1, 3, 0, 0, 0, zone)
		if due.Before(start) {
			continue
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(time.Until(due)):
		}
		// No other replica takes over a cancelled run, so a shutdown lets it finish.
		if err := schedule.Run(context.WithoutCancel(ctx), l, "report", due, next, job); err != nil {
			log.Print(err)
		}
	}
}
