package semaphore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/redis"
)

const heldFor = 100 * time.Millisecond

// caller acquires a slot again and again until its input ends. For each slot, it prints when it has got it and when it is
// going to release it.
func caller(args []string, in io.Reader, out io.Writer) error {
	slots, err := strconv.Atoi(args[1])
	if err != nil {
		return err
	}
	client := goredis.NewClient(&goredis.Options{Addr: args[0]})
	defer client.Close()
	locker, err := redis.New(client)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(context.Background())
	go func() {
		_, _ = io.Copy(io.Discard, in)
		cancel()
	}()
	s := New(locker, slots)
	for err == nil {
		err = fencelock.WithLock(ctx, s, "a", func(context.Context, fencelock.Token) error {
			from := time.Now()
			time.Sleep(heldFor)
			_, err := fmt.Fprintln(out, from.UnixNano(), time.Now().UnixNano())
			return err
		})
	}
	if !errors.Is(err, context.Canceled) {
		return err
	}
	return locker.Close(context.Background())
}

// Each process acquires a slot in every round. There must never be more holders than slots. How well
// the slots are used depends on the machine, so only tests with simulated time assert that.
func TestProcessesShareTheSlots(t *testing.T) {
	t.Parallel()
	processes, slots, rounds := 20, 8, 50
	if testing.Short() {
		processes, slots, rounds = 5, 2, 3
	}
	server := testserver.StartRedis(t)
	var all []*testserver.Worker
	for range processes {
		all = append(all, testserver.StartWorker(t, "caller", server.Addr(), strconv.Itoa(slots)))
	}
	type change struct {
		at int64
		by int
	}
	var changes []change
	for _, w := range all {
		for range rounds {
			var from, to int64
			_, err := fmt.Sscan(w.Line(), &from, &to)
			require.NoError(t, err)
			changes = append(changes, change{from, 1}, change{to, -1})
		}
	}
	for _, w := range all {
		w.Wait()
	}
	slices.SortFunc(changes, func(a, b change) int { return cmp.Or(cmp.Compare(a.at, b.at), cmp.Compare(a.by, b.by)) })
	holders := 0
	for _, c := range changes {
		holders += c.by
		require.LessOrEqual(t, holders, slots)
	}
}
