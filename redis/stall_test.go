package redis_test

import (
	"context"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

// A reply that waits in the network looks to the client like a stall of its own process.
func TestAStallDuringAReleaseIsNoLoss(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	p := testserver.NewProxy(t, s.Addr())
	l := open(t, dial(t, p.Addr()), fencelock.TTL(time.Minute), fencelock.Holder(""))
	other := open(t, dial(t, s.Addr()))
	cycle(t, l, "loads the script for MinHold", fencelock.MinHold(time.Hour))
	for _, opts := range [][]fencelock.Option{nil, {fencelock.MinHold(30 * time.Millisecond)}} {
		cycle(t, l, "n")
		lock := acquire(t, l, "n", opts...)
		p.Freeze(testserver.ToClient)
		released, ctx := make(chan error, 1), long(t)
		go func() { released <- lock.Release(ctx) }()
		for range 40 { // more than the server lists
			cycle(t, other, "n")
		}
		time.Sleep(100 * time.Millisecond) // the stall
		p.Heal()
		require.NoError(t, <-released)
	}
}

func TestALossIsReportedAfterManyOtherReleasesAndARepeatedCall(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	p := testserver.NewRedisProxy(t, s.Addr())
	l := open(t, dial(t, p.Addr()), fencelock.TTL(time.Hour), fencelock.Holder(""))
	other := open(t, dial(t, s.Addr()))
	cycle(t, l, "n") // loads the scripts
	for how, lose := range map[string]func(fencelock.Lock){
		"expired":   func(fencelock.Lock) { s.Do("PEXPIRE", "fencelock/n", "1") },
		"broken":    func(k fencelock.Lock) { require.NoError(t, other.Break(long(t), "n", k.Token())) },
		"data lost": func(fencelock.Lock) { s.Do("FLUSHALL") },
	} {
		lock := acquire(t, l, "n")
		lose(lock)
		for range rounds(40, 1000) {
			cycle(t, other, "n")
		}
		trap := p.CutReply(testserver.Named("EVALSHA"))
		require.ErrorIs(t, lock.Release(long(t)), fencelock.ErrLost, how)
		trap.Wait()
	}
}

// The conformance suite tries this with a client that gives up by itself.
func TestAWaiterOutlivesARequestWithoutReply(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	t.Parallel()
	for name, opts := range map[string][]fencelock.Option{"a writer": nil, "a reader": {fencelock.Shared()}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := testserver.StartRedis(t)
			p := testserver.NewRedisProxy(t, s.Addr())
			client := dial(t, p.Addr(), func(o *goredis.Options) { o.ReadTimeout = -1 })
			l := open(t, client, fencelock.TTL(3*time.Second))
			t.Cleanup(func() { _ = client.Close() }) // first, to end the read that hangs
			lock := acquire(t, open(t, dial(t, s.Addr())), "n")
			got := make(chan result, 1)
			go func() {
				next, err := l.Acquire(context.Background(), "n", opts...)
				got <- result{Lock: next, Err: err}
			}()
			eventually(t, func() bool {
				entry, _ := s.Do("LINDEX", queueOf("fencelock/n"), "0").(string)
				return entry != "" && !strings.Contains(entry, " reserve ")
			}, "it listens")
			p.DropReply(testserver.Named("EVALSHA")).Wait()
			release(t, lock)
			release(t, receive(t, got))
		})
	}
}
