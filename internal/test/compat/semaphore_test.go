package compat

import (
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/test/compat/harness"
	"github.com/fencelock/fencelock/internal/test/compat/peer"
)

// shareSlots lets two processes fill a semaphore, and then compete for two of its slots.
func shareSlots(t *testing.T, old, present harness.Process) {
	const slots, contended, rounds = 8, 2, 10
	try := peer.Request{Op: peer.TryAcquire, Name: "{slots}", Slots: slots}
	wait := peer.Request{Op: peer.Acquire, Name: try.Name, Slots: slots}
	release := func(p harness.Process, slot peer.Reply) {
		assert.Empty(t, p.Call(peer.Request{Op: peer.Release, Name: slot.Value, Token: slot.Token}).Err, p.Name)
	}
	both := []harness.Process{old, present}
	var taken []peer.Reply
	for i := range slots {
		taken = append(taken, both[i%2].Call(try))
		require.Empty(t, taken[i].Err)
	}
	old.Expect(t, peer.Held, try)
	present.Expect(t, peer.Held, try)
	for i, slot := range taken[:contended] {
		release(both[i%2], slot)
	}

	var holders atomic.Int32
	var running sync.WaitGroup
	for _, p := range slices.Repeat(both, 3) {
		running.Go(func() {
			for range rounds {
				slot := p.Call(wait)
				if !assert.Empty(t, slot.Err, p.Name) {
					return
				}
				assert.LessOrEqual(t, holders.Add(1), int32(contended), p.Name)
				assert.Empty(t, p.Call(peer.Request{Op: peer.Admit, Name: slot.Value, Token: slot.Token}).Err, p.Name)
				holders.Add(-1)
				release(p, slot)
			}
		})
	}
	running.Wait()
	for i := contended; i < slots; i++ {
		release(both[i%2], taken[i])
	}
}
