package schedule_test

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"regexp"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/mem"
	"github.com/fencelock/fencelock/schedule"
)

const simulatedSlots = 160

// history is what has become of one slot.
type history struct {
	begun     int
	completed bool
	failed    bool // an error names it
	warned    bool // a warning names it, and so stands for the missing slots directly before it
}

// simulation is a fleet of three replicas that call Every. It is also their log.
type simulation struct {
	*fleet
	slog.Handler
	processes [3]*process
	running   sync.WaitGroup
	slots     [simulatedSlots + 1]history // protected by fleet.mu
}

type process struct {
	locker *mem.Locker
	stop   context.CancelFunc
	dead   atomic.Bool // its goroutine runs on, but nothing that it does counts
}

type processKey struct{}

// note changes the history of a slot, unless the process of ctx is dead.
func (s *simulation) note(ctx context.Context, due time.Time, change func(*history)) {
	if p, ok := ctx.Value(processKey{}).(*process); ok && p.dead.Load() {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	change(&s.slots[due.Sub(s.start)/s.period])
}

var loggedSlot = regexp.MustCompile(`slot (\S+Z):`)

func (*simulation) Enabled(context.Context, slog.Level) bool { return true }

func (s *simulation) Handle(ctx context.Context, r slog.Record) error {
	for a := range r.Attrs {
		if a.Key == "slot" {
			s.note(ctx, a.Value.Time(), func(h *history) { h.warned = true })
		} else if match := loggedSlot.FindStringSubmatch(a.Value.String()); match != nil {
			due, err := time.Parse(time.RFC3339, match[1])
			assert.NoError(s.t, err)
			s.note(ctx, due, func(h *history) { h.failed = true })
		}
	}
	return nil
}

func (s *simulation) work(ctx context.Context, due time.Time, _ fencelock.Token) error {
	s.note(ctx, due, func(h *history) { h.begun++ })
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-time.After(10 * second):
		s.note(ctx, due, func(h *history) { h.completed = true })
		return nil
	}
}

func (s *simulation) launch(i int) {
	p := &process{locker: s.distant(20 * time.Millisecond)}
	ctx, stop := context.WithCancel(context.WithValue(s.t.Context(), processKey{}, p))
	p.stop, s.processes[i] = stop, p
	s.running.Go(func() {
		assert.NoError(s.t, schedule.Every(ctx, p.locker, "report", s.period, s.work))
	})
}

func (p *process) kill() {
	p.dead.Store(true)
	p.locker.Link().BlackHole()
	p.stop()
}

// restart ends some processes, and replaces them after d.
func (s *simulation) restart(end func(*process), d time.Duration, which ...int) {
	for _, i := range which {
		end(s.processes[i])
	}
	time.Sleep(d)
	for _, i := range which {
		s.launch(i)
	}
}

// disturb causes one fault, which lasts for d.
func (s *simulation) disturb(r *rand.Rand, d time.Duration) {
	one := r.IntN(len(s.processes))
	switch r.IntN(7) {
	case 0:
		s.restart((*process).kill, d, one)
	case 1:
		s.restart((*process).kill, d, 0, 1, 2)
	case 2:
		s.restart(func(p *process) { p.stop() }, d, 0, 1, 2)
	case 3:
		freeze(s.processes[one].locker, d)
	case 4:
		s.server.Pause()
		time.Sleep(d)
		s.server.Resume()
	case 5:
		s.server.Fail(errors.New("restarting"))
		time.Sleep(d)
		s.server.Fail(nil)
	case 6:
		s.emptyServer()
		s.restart((*process).kill, d, 0, 1, 2)
	}
}

// run causes a fault near most slots. The last slots have none, so that there is a next winner.
func (s *simulation) run(r *rand.Rand) {
	for i := range s.processes {
		s.launch(i)
	}
	for slot := 2; slot < simulatedSlots-4; slot++ {
		if time.Until(s.due(slot)) < margin {
			continue // the last fault has lasted until now
		}
		s.sleepUntil(slot, time.Duration(r.Int64N(int64(3*margin)))-margin)
		longest := []time.Duration{second, margin, margin, 2 * minute}[r.IntN(4)]
		s.disturb(r, time.Duration(r.Int64N(int64(longest))))
	}
	s.sleepUntil(simulatedSlots, 30*second)
	for _, p := range s.processes {
		p.stop()
	}
	s.running.Wait()
}

type tally struct{ completed, repeated, reported, silent, needlessWarnings int }

func (n *tally) add(slots []history) {
	warned := false // about this slot, or about a later one of the same gap
	for i := len(slots) - 1; i > 0; i-- {
		h := slots[i]
		warned = !h.completed && (warned || h.warned)
		switch {
		case h.completed:
			n.completed++
		case h.failed || warned:
			n.reported++
		default:
			n.silent++
		}
		if h.begun > 1 {
			n.repeated++
		}
		if h.completed && h.warned {
			n.needlessWarnings++
		}
	}
}

// Replicas are killed, shut down and cut off. The server hangs, fails, and comes back empty.
func TestSeededFaultsOfEveryRepeatNoSlotAndHideNoLoss(t *testing.T) {
	const seeds = 20
	captureLog(t) // restores the logger
	var n tally
	for seed := range uint64(seeds) {
		inFleet(t, minute, func(f *fleet) {
			s := &simulation{fleet: f}
			slog.SetDefault(slog.New(s))
			s.run(rand.New(rand.NewPCG(seed, 0))) //nolint:gosec // the faults must be repeatable
			n.add(s.slots[:])
		})
	}
	t.Logf("of %d slots: %+v", seeds*simulatedSlots, n)
	assert.Zero(t, n.repeated)
	assert.Zero(t, n.silent)
	assert.Greater(t, n.completed, seeds*simulatedSlots/2)
	require.Positive(t, n.reported)
}
