package fencelock_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/mem"
)

// A service refuses to start only if Check has proven a failure.
func ExampleChecker() {
	checkLocks := func(ctx context.Context, locker fencelock.Checker, log *slog.Logger) error {
		ctx, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		findings, err := locker.Check(ctx)
		if err != nil { // the findings are incomplete
			log.Warn("cannot check the locks", "error", err)
		}
		var failures []error
		for _, f := range findings {
			log.Info("checked the locks", "finding", f.String())
			if f.Level == fencelock.LevelFailure {
				failures = append(failures, errors.New(f.String()))
			}
		}
		return errors.Join(failures...) // do not start unless this is nil
	}

	locker, _ := mem.New(mem.NewServer()) // in production, New of another backend
	ctx, log := context.Background(), slog.New(slog.DiscardHandler)
	defer locker.Close(ctx)
	fmt.Println(checkLocks(ctx, locker, log))
	locker.Link().Cut()
	fmt.Println(checkLocks(ctx, locker, log))
	fmt.Println(checkLocks(ctx, unsafeSetUp{locker}, log))
	// Output:
	// <nil>
	// <nil>
	// failure trial: two attempts got one lock
}

// unsafeSetUp stands for a server on which Check proves a failure, and then cannot finish.
type unsafeSetUp struct{ fencelock.Locker }

func (unsafeSetUp) Check(context.Context) ([]fencelock.Finding, error) {
	return []fencelock.Finding{
		{ID: "latency", Level: fencelock.LevelWarning, Message: "renewals are slow"},
		{ID: "trial", Level: fencelock.LevelFailure, Message: "two attempts got one lock"},
	}, context.DeadlineExceeded
}
