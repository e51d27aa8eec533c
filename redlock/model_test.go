package redlock

import (
	"slices"
	"time"

	"github.com/fencelock/fencelock"
)

// model does what acquire.lua, renew.lua and release.lua do at one node, without the queue.
// TestModelBehavesLikeTheScripts compares them.
type model struct {
	attempt  string // that has the lock, or ""
	block    block  // that it was granted
	counter  fencelock.Token
	released []string        // the last attempts that have released the lock, the latest first
	now      fencelock.Token // the node's clock
	uptime   time.Duration

	acceptsEqual bool // a fault: accepts what is equal to the counter
}

func (m *model) acquire(attempt string, b block) vote {
	if m.attempt == attempt && m.block == b {
		return vote{verdict: accepted, counter: b.last, isNew: true, uptime: m.uptime}
	}
	if v := m.judge(attempt, b); v != accepted {
		return vote{verdict: v, counter: m.counter, now: m.now, holder: m.attempt}
	}
	isNew := m.counter == 0
	m.attempt, m.block, m.counter = attempt, b, b.last
	return vote{verdict: accepted, counter: b.last, isNew: isNew, uptime: m.uptime}
}

func (m *model) judge(attempt string, b block) verdict {
	greatest := m.counter
	if greatest == 0 {
		greatest = m.now - day
	}
	if m.acceptsEqual {
		greatest--
	}
	switch {
	case b.last <= greatest:
		return stale
	case m.attempt != "" && m.attempt != attempt:
		return held
	case b.first <= greatest || m.counter == 0 && b.first != b.last:
		return stale
	case b.last-day > max(greatest, m.now):
		return ahead
	}
	return accepted
}

func (m *model) release(attempt string, last fencelock.Token, reason string) standing {
	had := m.attempt == attempt && m.block.last == last
	if had || m.attempt == attempt && (reason == forRelease || m.block.last <= last) {
		m.attempt = ""
	}
	if last > m.counter && last-day <= max(m.counter, m.now) {
		m.counter = last
	}
	if had && reason == forRelease {
		m.released = append([]string{attempt}, m.released[:min(len(m.released), maxReleased-1)]...)
	}
	switch {
	case had || slices.Contains(m.released, attempt):
		return ours
	case m.attempt != "":
		return taken
	}
	return deleted
}

// breakBlock is release for Break, which ends b whoever has it.
func (m *model) breakBlock(attempt string, b block) standing {
	if m.attempt != "" && m.block == b {
		attempt = m.attempt
	}
	return m.release(attempt, b.last, forBreak)
}

func (m *model) renew(attempt string, b block) standing {
	switch {
	case m.attempt == "":
		return deleted
	case m.attempt != attempt || m.block != b:
		return taken
	}
	return ours
}

// expire ends the lock at any time, because clocks may jump.
func (m *model) expire() { m.attempt = "" }

// wipe is what happens if the node forgets everything.
func (m *model) wipe() { *m = model{now: m.now, uptime: m.uptime} }

// restart is what happens if a node without an append-only file starts again.
func (m *model) restart() {
	m.wipe()
	if m.uptime != unknownUptime {
		m.uptime = 0
	}
}

const hour = fencelock.Token(time.Hour / time.Microsecond)
