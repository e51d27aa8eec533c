package elect

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"sync"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/redis"
)

// candidate is a process that wants to lead. It prints
//
//	leads TOKEN              when its function is called
//	refused TOKEN            when the fence refuses its write
//	sample TOKEN FROM TO     each time that IsLeader was true, with the times before and after the call
//
// It resigns for each line of input, and ends with it. Its function ignores its own ctx and writes until
// the fence refuses it, so the test sees that an old leader can do no harm.
func candidate(args []string, in io.Reader, out io.Writer) error {
	client := goredis.NewClient(&goredis.Options{Addr: args[0]})
	defer client.Close()
	locker, err := redis.New(client, fencelock.TTL(2*time.Second))
	if err != nil {
		return err
	}
	fence, err := redis.NewFence(client)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	var printing sync.Mutex
	say := func(format string, args ...any) {
		printing.Lock()
		defer printing.Unlock()
		fmt.Fprintf(out, format+"\n", args...)
	}
	resign := make(chan struct{})
	var all sync.WaitGroup
	all.Go(func() {
		for lines := bufio.NewScanner(in); lines.Scan(); {
			select {
			case resign <- struct{}{}:
			case <-time.After(10 * time.Second): // the leadership was lost in the meantime
			}
		}
		cancel()
	})
	e := New(locker, "leader")
	all.Go(func() {
		for ctx.Err() == nil {
			lock, from := e.lock.Load(), time.Now().UnixNano()
			if e.IsLeader() && e.lock.Load() == lock {
				say("sample %d %d %d", (*lock).Token(), from, time.Now().UnixNano())
			}
			time.Sleep(2 * time.Millisecond)
		}
	})
	for ctx.Err() == nil {
		err = e.Run(ctx, func(_ context.Context, token fencelock.Token) error {
			say("leads %d", token)
			for {
				if err := fence.Admit(ctx, "leader", token); errors.Is(err, fencelock.ErrStale) {
					say("refused %d", token)
					return err
				}
				select {
				case <-resign:
					return nil
				case <-ctx.Done():
					return nil
				case <-time.After(5 * time.Millisecond):
				}
			}
		})
		if err != nil && ctx.Err() == nil {
			return err
		}
	}
	all.Wait()
	return locker.Close(context.Background())
}

// event is a line that a process has printed.
type event struct {
	process *testserver.Worker
	what    string
	token   fencelock.Token
}

// term is the time in which IsLeader was certainly true for one token.
type term struct{ first, last int64 }

// Leaders resign, are killed or stopped, or lose their lock to an operator.
func TestLeadersOfFiveProcesses(t *testing.T) {
	server := testserver.StartRedis(t)
	client := goredis.NewClient(&goredis.Options{Addr: server.Addr()})
	defer client.Close()
	operator, err := redis.New(client)
	require.NoError(t, err)
	changes := 12
	if testing.Short() {
		changes = 4
	}

	var mu sync.Mutex
	terms := map[fencelock.Token]term{}
	events := make(chan event, 1000)
	var readers sync.WaitGroup
	processes := map[*testserver.Worker]bool{}
	start := func() {
		w := testserver.StartWorker(t, "candidate", server.Addr())
		processes[w] = true
		readers.Go(func() {
			for {
				line, err := w.TryLine(time.Minute)
				if err != nil {
					return
				}
				e, from, to := event{process: w}, int64(0), int64(0)
				if n, _ := fmt.Sscan(line, &e.what, &e.token, &from, &to); n < 4 {
					events <- e
					continue
				}
				mu.Lock()
				s, ok := terms[e.token]
				if !ok {
					s.first = to
				}
				s.last = from
				terms[e.token] = s
				mu.Unlock()
			}
		})
	}
	// Each process has its own reader, so a refusal can arrive before the line of the leader who has caused it.
	wasRefused := map[fencelock.Token]bool{}
	await := func(what string, is func(fencelock.Token) bool) event {
		t.Helper()
		timeout := time.After(time.Minute)
		for {
			select {
			case e := <-events:
				if e.what == "refused" {
					wasRefused[e.token] = true
				}
				if e.what == what && is(e.token) {
					return e
				}
			case <-timeout:
				t.Fatalf("waited a minute for a process that prints %q", what)
			}
		}
	}
	for range 5 {
		start()
	}
	leader := await("leads", func(fencelock.Token) bool { return true })
	broken := map[fencelock.Token]bool{}
	for i := range changes {
		old := leader
		nextLeader := func() {
			leader = await("leads", func(fencelock.Token) bool { return true })
			require.Greater(t, leader.token, old.token)
		}
		refused := func() {
			if !wasRefused[old.token] {
				await("refused", func(token fencelock.Token) bool { return token == old.token })
			}
		}
		require.Eventually(t, func() bool {
			mu.Lock()
			defer mu.Unlock()
			_, sampled := terms[old.token]
			return sampled
		}, time.Minute, time.Millisecond, "IsLeader is true before the test ends the term")
		switch i % 4 {
		case 0:
			old.process.Send("resign")
			nextLeader()
		case 1:
			old.process.Kill()
			delete(processes, old.process)
			start()
			nextLeader()
		case 2:
			old.process.Pause()
			nextLeader()
			old.process.Resume()
			refused()
		case 3:
			broken[old.token] = true
			require.NoError(t, operator.Break(t.Context(), "leader", old.token))
			nextLeader()
			refused()
		}
	}
	for w := range processes {
		w.Wait()
	}
	readers.Wait()
	require.EqualValues(t, 0, server.Do("EXISTS", "fencelock/leader"))

	tokens := slices.Sorted(maps.Keys(terms))
	require.Greater(t, len(tokens), changes/2, "IsLeader was true in most terms")
	for i, token := range tokens[1:] {
		if before := tokens[i]; !broken[before] {
			require.Less(t, terms[before].last, terms[token].first, "tokens %d and %d led at the same time", before, token)
		}
	}
}
