package compat

import (
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/compat/harness"
	"github.com/fencelock/fencelock/internal/test/compat/peer"
)

// During a rolling upgrade, old and new processes share locks and fences.
func TestSideBySide(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	binary := program.Build(t)
	t.Run("LongTTL", func(t *testing.T) { handOverLongTTL(t, binary) })
	for _, b := range backends {
		t.Run(b.name, func(t *testing.T) {
			t.Parallel()
			emptyStore := b.serve(t)
			for _, kind := range b.kinds {
				t.Run(kind, func(t *testing.T) {
					upgrade(t, binary, peer.Config{Kind: kind, Addrs: emptyStore(t).addrs()})
				})
			}
		})
	}
}

// canShare lists the kinds of Locker with shared locks.
var canShare = []string{"redis", "pg.NewAdvisory", "etcd", "zk"}

func upgrade(t *testing.T, binary string, c peer.Config) {
	old, present := harness.StartOld(t, binary, c), startPresent(t, c)

	// The new process migrates while the old one holds a lock, and then an old one starts again.
	old.Do(t, peer.Migrate, "", 0)
	token := old.Do(t, peer.Acquire, "migration", 0)
	present.Do(t, peer.Migrate, "", 0)
	migrateRedis(t, c)
	present.Expect(t, peer.Held, peer.Request{Op: peer.TryAcquire, Name: "migration"})
	old.Do(t, peer.Release, "migration", token)
	restarted := harness.StartOld(t, binary, c)
	restarted.Do(t, peer.Migrate, "", 0)

	cases := map[string]func(t *testing.T, name string, first, second harness.Process){
		"HandOver": handOver, "Break": harness.Break, "MinHold": harness.MinHold, "TokenSource": tokenSource,
	}
	if slices.Contains(canShare, c.Kind) {
		cases["Shared"] = shareLock
	}
	for name, run := range cases {
		t.Run(name+",OldFirst", func(t *testing.T) { run(t, name+"/old", old, present) })
		t.Run(name+",PresentFirst", func(t *testing.T) { run(t, name+"/present", present, old) })
	}
	if with := openWithTxLock(t, c, "tx"); with != nil {
		t.Run("WithTxLock", func(t *testing.T) { excludeOldLocks(t, with, "tx", old, restarted) })
	}
	t.Run("SeveralNames", func(t *testing.T) { shareNames(t, openWriteAll(t, c), old) })
	t.Run("Semaphore", func(t *testing.T) { shareSlots(t, old, present) })
	t.Run("Contention", func(t *testing.T) { contend(t, old, present, restarted, startPresent(t, c)) })
}

func handOver(t *testing.T, name string, first, second harness.Process) {
	token := first.Do(t, peer.Acquire, name, 0)
	first.Do(t, peer.WriteOnce, name, token)
	second.Refuses(t, peer.WriteOnce, name, token)
	granted := make(chan peer.Reply, 1)
	go func() { granted <- second.Call(peer.Request{Op: peer.Acquire, Name: name}) }()
	select {
	case reply := <-granted:
		t.Fatalf("%s has not waited for the holder: %+v", second.Name, reply)
	case <-time.After(300 * time.Millisecond): // usually long enough to join the queue
	}
	first.Do(t, peer.Release, name, token)
	next := <-granted
	require.Empty(t, next.Err)
	require.Greater(t, next.Token, token)
	first.Expect(t, peer.Held, peer.Request{Op: peer.TryAcquire, Name: name})
	second.Do(t, peer.Admit, name, next.Token)
	first.Refuses(t, peer.Admit, name, token)
	second.Do(t, peer.Release, name, next.Token)
}

func tokenSource(t *testing.T, name string, first, second harness.Process) {
	token := first.Do(t, peer.Next, name, 0)
	require.Greater(t, second.Do(t, peer.Next, name, 0), token)
}

func shareLock(t *testing.T, name string, first, second harness.Process) {
	share := peer.Request{Op: peer.Acquire, Name: name, Shared: true}
	token := first.Expect(t, "", share)
	require.Equal(t, token, second.Expect(t, "", share))
	first.Do(t, peer.Release, name, token)
	first.Expect(t, peer.Held, peer.Request{Op: peer.TryAcquire, Name: name})
	second.Do(t, peer.Release, name, token)

	alone := first.Do(t, peer.Acquire, name, 0)
	require.Greater(t, alone, token)
	second.Expect(t, peer.Held, peer.Request{Op: peer.TryAcquire, Name: name, Shared: true})
	first.Do(t, peer.Release, name, alone)
	token = second.Expect(t, "", share)
	require.Greater(t, token, alone)
	second.Do(t, peer.Release, name, token)
}

// contend lets two goroutines of each process take one lock again and again.
func contend(t *testing.T, processes ...harness.Process) {
	const name, rounds = "contended", 25
	var holders, last atomic.Int64
	round := func(p harness.Process) bool {
		lock := p.Call(peer.Request{Op: peer.Acquire, Name: name})
		if !assert.Empty(t, lock.Err, p.Name) {
			return false
		}
		assert.EqualValues(t, 1, holders.Add(1), "%s is not the only holder", p.Name)
		assert.Greater(t, lock.Token, fencelock.Token(last.Swap(int64(lock.Token))), p.Name)
		assert.Empty(t, p.Call(peer.Request{Op: peer.WriteOnce, Name: name, Token: lock.Token}).Err, p.Name)
		holders.Add(-1)
		return assert.Empty(t, p.Call(peer.Request{Op: peer.Release, Name: name, Token: lock.Token}).Err, p.Name)
	}
	var running sync.WaitGroup
	for _, p := range slices.Concat(processes, processes) {
		running.Go(func() {
			for range rounds {
				if !round(p) {
					return
				}
			}
		})
	}
	running.Wait()
	for _, p := range processes {
		p.Refuses(t, peer.WriteOnce, name, fencelock.Token(last.Load()))
	}
}
