package schedule_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/redis"
	"github.com/fencelock/fencelock/schedule"
	"github.com/fencelock/fencelock/zk"
)

func TestMain(m *testing.M) {
	testserver.RegisterWorker("replica", replica)
	testserver.Main(m)
}

const realPeriod = 5 * second

type closingLocker interface {
	fencelock.Locker
	Close(ctx context.Context) error
}

// replica is a process that prints the slot and the token of each run. Its job takes three quarters
// of the period. It shuts down at the end of its input.
func replica(args []string, in io.Reader, out io.Writer) (err error) {
	var l closingLocker
	if backend, addr := args[0], args[1]; backend == "zk" {
		l, err = zk.New([]string{addr}, fencelock.TTL(realPeriod/2))
	} else {
		client := goredis.NewClient(&goredis.Options{Addr: addr})
		defer client.Close()
		l, err = redis.New(client)
	}
	if err != nil {
		return err
	}
	ctx, shutDown := context.WithCancel(context.Background())
	go func() { _, _ = io.Copy(io.Discard, in); shutDown() }()
	job := func(_ context.Context, slot time.Time, token fencelock.Token) error {
		_, err := fmt.Fprintln(out, slot.Unix(), token)
		time.Sleep(time.Until(slot.Add(realPeriod * 3 / 4)))
		return err
	}
	return errors.Join(schedule.Every(ctx, l, "report", realPeriod, job), l.Close(context.Background()))
}

type start struct {
	process *testserver.Worker
	slot    time.Time
	token   fencelock.Token
}

// The replica that runs a slot is killed at once, killed or stopped in the second half of the
// period, or shut down. Each slot must begin once.
func TestProcessesThatAreKilledAndStopped(t *testing.T) {
	t.Run("redis", func(t *testing.T) {
		t.Parallel()
		disturbReplicas(t, "redis", testserver.StartRedis(t).Addr())
	})
	t.Run("zk", func(t *testing.T) {
		t.Parallel()
		disturbReplicas(t, "zk", testserver.StartZooKeeper(t).Addr())
	})
}

func disturbReplicas(t *testing.T, backend, addr string) {
	starts := make(chan start, 100)
	var readers sync.WaitGroup
	alive := map[*testserver.Worker]bool{}
	for range 5 {
		w := testserver.StartWorker(t, "replica", backend, addr)
		alive[w] = true
		readers.Go(func() {
			for line, err := w.TryLine(minute); err == nil; line, err = w.TryLine(minute) {
				var unix int64
				var token fencelock.Token
				_, _ = fmt.Sscan(line, &unix, &token) // a bad line is a wrong slot
				starts <- start{w, time.Unix(unix, 0), token}
			}
		})
	}
	var last start
	next := func() {
		t.Helper()
		select {
		case s := <-starts:
			if last.process != nil {
				require.Equal(t, last.slot.Add(realPeriod), s.slot)
				require.Greater(t, s.token, last.token)
			}
			last = s
		case <-time.After(minute):
			t.Fatal("no slot has begun for a minute")
		}
	}
	secondHalf := func() { time.Sleep(time.Until(last.slot.Add(realPeriod * 7 / 10))) }
	kill := func() { last.process.Kill(); delete(alive, last.process) }

	next()
	kill()
	next()
	secondHalf()
	kill()
	next()
	secondHalf()
	stopped := last.process
	stopped.Pause()
	next()
	stopped.Resume()
	last.process.Wait()
	delete(alive, last.process)
	next()
	for w := range alive {
		w.Kill()
	}
	readers.Wait()
	require.Empty(t, starts)
}
