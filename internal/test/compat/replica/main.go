// Command replica runs scheduled jobs until its input ends, and prints the job and the slot of each
// run. TestScheduleSideBySide builds it from the last release, and from the present code.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/compat/peer"
	"github.com/fencelock/fencelock/internal/test/compat/peer/backends"
	"github.com/fencelock/fencelock/schedule"
)

var (
	config = flag.String("config", "", "a peer.Config in JSON")
	period = flag.Duration("period", time.Minute, "of the jobs")
	jobs   = flag.Int("jobs", 1, "how many jobs to run")
	turn   = flag.Int64("turn", 0, "0 or 1: in which half of the slots this replica is late")
	life   = flag.Duration("life", time.Hour, "after this time, each schedule starts again")
)

func main() {
	flag.Parse()
	if err := run(); err != nil {
		log.Fatal(err)
	}
}

func run() error {
	var c peer.Config
	var b peer.Backend
	if err := json.Unmarshal([]byte(*config), &c); err != nil {
		return err
	}
	if err := backends.Open(c, &b); err != nil {
		return err
	}
	ctx, stop := context.WithCancel(context.Background())
	go func() { _, _ = io.Copy(io.Discard, os.Stdin); stop() }()
	var all sync.WaitGroup
	errs := make([]error, *jobs)
	for i := range int64(*jobs) {
		all.Go(func() { errs[i] = keep(ctx, late{b.Locker, i}, fmt.Sprint("job", i)) })
	}
	all.Wait()
	return errors.Join(errors.Join(errs...), b.Locker.Close(context.Background()))
}

func keep(ctx context.Context, l fencelock.Locker, name string) error {
	job := func(_ context.Context, slot time.Time, _ fencelock.Token) error {
		_, err := fmt.Println(name, slot.Unix())
		return err
	}
	for ctx.Err() == nil {
		alive, stop := context.WithTimeout(ctx, *life)
		err := schedule.Every(alive, l, name, *period, job)
		stop()
		if err != nil {
			return err
		}
	}
	return nil
}

// late delays some claims, so that each release wins after itself and after the other.
type late struct {
	fencelock.Inspector
	job int64
}

func (l late) Acquire(
	ctx context.Context, name string, opts ...fencelock.Option,
) (fencelock.Lock, error) {
	slot := time.Now().UnixNano() / period.Nanoseconds()
	if strings.HasSuffix(name, "/schedule") && (slot+l.job)/2%2 == *turn {
		time.Sleep(*period / 40)
	}
	return l.Inspector.Acquire(ctx, name, opts...)
}
