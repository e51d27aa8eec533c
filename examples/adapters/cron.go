package adapters

import (
	"context"
	"errors"
	"log"
	"time"

	"github.com/robfig/cron/v3"

	"github.com/fencelock/fencelock"
)

// once returns a job that runs on one of many replicas.
func once(locker fencelock.Locker, name string, job func(context.Context, fencelock.Token) error) cron.Job {
	return cron.FuncJob(func() {
		began := false
		err := fencelock.WithLock(context.Background(), locker, name, func(ctx context.Context, token fencelock.Token) error {
			began = true // from here on, ErrHeld comes from a lock inside the job
			return job(ctx, token)
		}, fencelock.Wait(0), fencelock.MinHold(time.Minute))
		if !began && errors.Is(err, fencelock.ErrHeld) {
			return // another replica runs it
		}
		if err != nil {
			log.Printf("job %s: %v", name, err)
		}
	})
}

func schedule(c *cron.Cron, locker fencelock.Locker, report func(context.Context, fencelock.Token) error) error {
	_, err := c.AddJob("0 3 * * *", once(locker, "report", report))
	return err
}
