//go:build linux

package failover

import (
	"slices"
	"sync"
	"time"

	"github.com/fencelock/fencelock"
)

// job is an increment that the store has confirmed.
type job struct {
	client, wrote int
	began, ended  time.Time
}

// history is what the clients have seen.
type history struct {
	mu      sync.Mutex
	done    []job
	highest fencelock.Token
}

func (h *history) add(j job) {
	h.mu.Lock()
	defer h.mu.Unlock()
	j.ended = time.Now()
	h.done = append(h.done, j)
}

func (h *history) all() []job {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Clone(h.done)
}

func (h *history) addToken(token fencelock.Token) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.highest = max(h.highest, token)
}

func (h *history) highestToken() fencelock.Token {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.highest
}

// allClientsWorkWithin waits until each client has finished a job that began after this call.
func (h *history) allClientsWorkWithin(limit time.Duration) bool {
	working := make(map[int]bool)
	for start := time.Now(); len(working) < clients && time.Since(start) < limit; {
		time.Sleep(100 * time.Millisecond)
		for _, j := range h.all() {
			if j.began.After(start) {
				working[j.client] = true
			}
		}
	}
	return len(working) == clients
}

// longestPause returns the longest time between two jobs of one client.
func (h *history) longestPause() (longest time.Duration) {
	last := make(map[int]time.Time)
	for _, j := range h.all() {
		if before, ok := last[j.client]; ok {
			longest = max(longest, j.ended.Sub(before))
		}
		last[j.client] = j.ended
	}
	return longest
}

// lostCounts relies on the clients going on after a loss: they then write the same value again.
func (h *history) lostCounts() int {
	jobs, values := h.all(), make(map[int]bool)
	for _, j := range jobs {
		values[j.wrote] = true
	}
	return len(jobs) - len(values)
}
