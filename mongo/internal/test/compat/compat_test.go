// Package compat runs processes of the last release of module mongo beside the present code.
package compat

import (
	"context"
	"crypto/rand"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/test/compat/harness"
	"github.com/fencelock/fencelock/internal/test/compat/peer"
	"github.com/fencelock/fencelock/internal/test/testserver"
	mongolock "github.com/fencelock/fencelock/mongo"
	mongopeer "github.com/fencelock/fencelock/mongo/internal/test/compat/peer"
)

func TestMain(m *testing.M) { testserver.Main(m) }

func TestTheLastReleaseSharesLocksAndDocumentsWithThePresentCode(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make long-mongo runs it")
	}
	binary := harness.Program{Root: "../../../..", Module: "mongo"}.Build(t)
	t.Run("Update", func(t *testing.T) { sideBySide(t, binary, mongopeer.Update) })
	t.Run("WithFence", func(t *testing.T) { sideBySide(t, binary, withFence) })
}

func withFence(ctx context.Context, doc *mongolock.Document, value string) error {
	return mongolock.WithFence(ctx, []*mongolock.Document{doc}, func(ctx context.Context) error {
		return mongopeer.Update(ctx, doc, value)
	})
}

func sideBySide(t *testing.T, binary string, write mongopeer.Write) {
	c := peer.Config{Addrs: []string{testserver.SharedMongoDB(t).Addr(), rand.Text()}}
	old, present := harness.StartOld(t, binary, c), harness.Program{Open: mongopeer.Open(write)}.StartPresent(t, c)
	old.Do(t, peer.Migrate, "", 0)
	present.Do(t, peer.Migrate, "", 0)
	for name, run := range map[string]func(t *testing.T, name string, first, second harness.Process){
		"Break": harness.Break, "MinHold": harness.MinHold, "Overtake": overtake, "Race": race,
	} {
		t.Run(name+",OldFirst", func(t *testing.T) { run(t, name+"/old", old, present) })
		t.Run(name+",PresentFirst", func(t *testing.T) { run(t, name+"/present", present, old) })
	}
}

func read(p harness.Process, name string) string {
	return p.Call(peer.Request{Op: peer.Get, Name: name}).Value
}

// overtake lets first lose its lock between two writes.
func overtake(t *testing.T, name string, first, second harness.Process) {
	earlier := first.Do(t, peer.Acquire, name, 0)
	second.Expect(t, peer.Held, peer.Request{Op: peer.TryAcquire, Name: name})
	first.Do(t, peer.Admit, name, earlier)
	first.Expect(t, "", peer.Request{Op: peer.Put, Name: name, Value: "first"})
	second.Refuses(t, peer.Admit, name, earlier-1)
	first.Do(t, peer.Release, name, earlier)

	second.Do(t, peer.Admit, name, second.LockOnce(t, name))
	first.Expect(t, peer.Stale, peer.Request{Op: peer.Put, Name: name, Value: "late"})
	require.Equal(t, "first", read(second, name))
	second.Expect(t, "", peer.Request{Op: peer.Put, Name: name, Value: "second"})
	first.Refuses(t, peer.Admit, name, earlier)
	require.Equal(t, "second", read(first, name))
}

// race lets both processes append to one value under a lock.
func race(t *testing.T, name string, first, second harness.Process) {
	const rounds = 20
	var running sync.WaitGroup
	for _, p := range []harness.Process{first, second} {
		running.Go(func() {
			for range rounds {
				lock := p.Call(peer.Request{Op: peer.Acquire, Name: name})
				assert.Empty(t, lock.Err, p.Name)
				assert.Empty(t, p.Call(peer.Request{Op: peer.Admit, Name: name, Token: lock.Token}).Err, p.Name)
				assert.Empty(t, p.Call(peer.Request{Op: peer.Put, Name: name, Value: read(p, name) + "x"}).Err, p.Name)
				assert.Empty(t, p.Call(peer.Request{Op: peer.Release, Name: name, Token: lock.Token}).Err, p.Name)
			}
		})
	}
	running.Wait()
	require.Len(t, read(first, name), 2*rounds)
}
