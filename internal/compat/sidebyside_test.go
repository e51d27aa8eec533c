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
	"github.com/fencelock/fencelock/internal/compat/peer"
)

// During a rolling upgrade, old and new processes share locks and fences.
func TestSideBySide(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	for _, r := range releases {
		if !r.sideBySide {
			continue
		}
		t.Run(r.format, func(t *testing.T) {
			program := r.build(t)
			for _, b := range backends {
				t.Run(b.name, func(t *testing.T) {
					t.Parallel()
					emptyStore := b.serve(t)
					for _, kind := range b.kinds {
						t.Run(kind, func(t *testing.T) {
							upgrade(t, program, peer.Config{Kind: kind, Addrs: emptyStore(t).addrs()})
						})
					}
				})
			}
		})
	}
}

// canShare lists the kinds of Locker with shared locks in format 2.
var canShare = []string{"redis", "pg.NewAdvisory", "etcd", "zk"}

func upgrade(t *testing.T, program string, c peer.Config) {
	old, present := startOld(t, program, c), startPresent(t, c)

	// The new process migrates while the old one holds a lock, and then an old one starts again.
	old.do(t, peer.Migrate, "", 0)
	token := old.do(t, peer.Acquire, "migration", 0)
	present.do(t, peer.Migrate, "", 0)
	migrateRedis(t, c)
	present.expect(t, peer.Held, peer.Request{Op: peer.TryAcquire, Name: "migration"})
	old.do(t, peer.Release, "migration", token)
	restarted := startOld(t, program, c)
	restarted.do(t, peer.Migrate, "", 0)

	cases := map[string]func(t *testing.T, name string, first, second process){
		"HandOver": handOver, "Break": breakLock, "MinHold": minHold, "TokenSource": tokenSource,
	}
	if slices.Contains(canShare, c.Kind) {
		cases["Shared"] = shareLock
	}
	for name, run := range cases {
		t.Run(name+",OldFirst", func(t *testing.T) { run(t, name+"/old", old, present) })
		t.Run(name+",PresentFirst", func(t *testing.T) { run(t, name+"/present", present, old) })
	}
	t.Run("Contention", func(t *testing.T) { contend(t, old, present, restarted, startPresent(t, c)) })
}

func handOver(t *testing.T, name string, first, second process) {
	token := first.do(t, peer.Acquire, name, 0)
	first.do(t, peer.WriteOnce, name, token)
	second.refuses(t, peer.WriteOnce, name, token)
	granted := make(chan peer.Reply, 1)
	go func() { granted <- second.call(peer.Request{Op: peer.Acquire, Name: name}) }()
	select {
	case reply := <-granted:
		t.Fatalf("%s has not waited for the holder: %+v", second.name, reply)
	case <-time.After(300 * time.Millisecond): // usually long enough to join the queue
	}
	first.do(t, peer.Release, name, token)
	next := <-granted
	require.Empty(t, next.Err)
	require.Greater(t, next.Token, token)
	first.expect(t, peer.Held, peer.Request{Op: peer.TryAcquire, Name: name})
	second.do(t, peer.Admit, name, next.Token)
	first.refuses(t, peer.Admit, name, token)
	second.do(t, peer.Release, name, next.Token)
}

func breakLock(t *testing.T, name string, first, second process) {
	// Break of format 2 does not see the first holder of a name on mysql.NewRow; see docs/upgrading.md.
	first.lockOnce(t, name)
	token := first.do(t, peer.Acquire, name, 0)
	second.do(t, peer.Break, name, token)
	require.Greater(t, second.lockOnce(t, name), token)
	first.expect(t, peer.Lost, peer.Request{Op: peer.Release, Name: name, Token: token})
}

func minHold(t *testing.T, name string, first, second process) {
	const hold = time.Second
	began := time.Now()
	token := first.expect(t, "", peer.Request{Op: peer.Acquire, Name: name, MinHold: hold})
	first.do(t, peer.Release, name, token)
	require.Greater(t, second.lockOnce(t, name), token)
	require.GreaterOrEqual(t, time.Since(began), hold)
}

func tokenSource(t *testing.T, name string, first, second process) {
	token := first.do(t, peer.Next, name, 0)
	require.Greater(t, second.do(t, peer.Next, name, 0), token)
}

func shareLock(t *testing.T, name string, first, second process) {
	share := peer.Request{Op: peer.Acquire, Name: name, Shared: true}
	token := first.expect(t, "", share)
	require.Equal(t, token, second.expect(t, "", share))
	first.do(t, peer.Release, name, token)
	first.expect(t, peer.Held, peer.Request{Op: peer.TryAcquire, Name: name})
	second.do(t, peer.Release, name, token)

	alone := first.do(t, peer.Acquire, name, 0)
	require.Greater(t, alone, token)
	second.expect(t, peer.Held, peer.Request{Op: peer.TryAcquire, Name: name, Shared: true})
	first.do(t, peer.Release, name, alone)
	token = second.expect(t, "", share)
	require.Greater(t, token, alone)
	second.do(t, peer.Release, name, token)
}

// contend lets two goroutines of each process take one lock again and again.
func contend(t *testing.T, processes ...process) {
	const name, rounds = "contended", 25
	var holders, last atomic.Int64
	round := func(p process) bool {
		lock := p.call(peer.Request{Op: peer.Acquire, Name: name})
		if !assert.Empty(t, lock.Err, p.name) {
			return false
		}
		assert.EqualValues(t, 1, holders.Add(1), "%s is not the only holder", p.name)
		assert.Greater(t, lock.Token, fencelock.Token(last.Swap(int64(lock.Token))), p.name)
		assert.Empty(t, p.call(peer.Request{Op: peer.WriteOnce, Name: name, Token: lock.Token}).Err, p.name)
		holders.Add(-1)
		return assert.Empty(t, p.call(peer.Request{Op: peer.Release, Name: name, Token: lock.Token}).Err, p.name)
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
		p.refuses(t, peer.WriteOnce, name, fencelock.Token(last.Load()))
	}
}
