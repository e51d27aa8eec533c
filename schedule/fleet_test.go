package schedule_test

import (
	"context"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/option"
	"github.com/fencelock/fencelock/mem"
	"github.com/fencelock/fencelock/schedule"
)

const second, minute = time.Second, time.Minute

// fleet is a server, and the record of the slots that its replicas have run. Its time begins at
// midnight, as that of synctest does.
type fleet struct {
	t      *testing.T
	server *mem.Server
	start  time.Time
	period time.Duration

	mu  sync.Mutex
	ran []int
}

func inFleet(t *testing.T, period time.Duration, test func(f *fleet)) {
	synctest.Test(t, func(t *testing.T) {
		test(&fleet{t: t, server: mem.NewServer(), start: time.Now(), period: period})
	})
}

func (f *fleet) replica(opts ...fencelock.Option) *mem.Locker {
	l, err := mem.New(f.server, opts...)
	require.NoError(f.t, err)
	f.t.Cleanup(func() { l.Link().Heal(); _ = l.Close(context.Background()) })
	return l
}

func (f *fleet) due(slot int) time.Time { return f.start.Add(time.Duration(slot) * f.period) }

func (f *fleet) sleepUntil(slot int, late time.Duration) {
	time.Sleep(time.Until(f.due(slot).Add(late)))
}

func (f *fleet) record(slot int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.ran = append(f.ran, slot)
}

// job records its slot, and then calls work, if any.
func (f *fleet) job(work func(context.Context) error) schedule.Job {
	return func(ctx context.Context, slot time.Time, _ fencelock.Token) error {
		f.record(int(slot.Sub(f.start).Round(f.period) / f.period))
		if work == nil {
			return nil
		}
		return work(ctx)
	}
}

// run calls Run as a replica whose clock is behind by skew.
func (f *fleet) run(
	l fencelock.Locker, slot int, skew time.Duration, work func(context.Context) error,
) error {
	due := f.due(slot).Add(skew)
	return schedule.Run(f.t.Context(), l, "report", due, due.Add(f.period), f.job(work))
}

// crash is work during which the replica vanishes, without a release.
func crash(l *mem.Locker) func(context.Context) error {
	return func(context.Context) error { l.Link().BlackHole(); return nil }
}

const claim, jobLock = "report/schedule", "report"

// hooked is a Locker that calls before and after around each request for the lock name.
type hooked struct {
	fencelock.Locker
	name          string
	before, after func()
}

func (h hooked) Acquire(
	ctx context.Context, name string, opts ...fencelock.Option,
) (fencelock.Lock, error) {
	var set option.Set
	for _, o := range opts {
		o(&set)
	}
	if name != h.name || set.Probe != nil {
		return h.Locker.Acquire(ctx, name, opts...)
	}
	h.before()
	if ctx.Err() != nil {
		ctx = context.WithoutCancel(ctx) // the timers of a process that resumes have not run yet
	}
	lock, err := h.Locker.Acquire(ctx, name, opts...)
	if err == nil {
		h.after()
	}
	return lock, err
}

// paused stops before its request for the lock name, and before it reads the grant.
func paused(l *mem.Locker, name string, before, after time.Duration) hooked {
	return hooked{l, name, func() { time.Sleep(before) }, func() { freeze(l, after) }}
}

// freeze stops the caller and the renewals of l.
func freeze(l *mem.Locker, d time.Duration) {
	l.Link().BlackHole()
	time.Sleep(d)
	l.Link().Heal()
}

// dying vanishes as soon as it has got the lock name.
func dying(l *mem.Locker, name string) hooked {
	return hooked{l, name, func() {}, l.Link().BlackHole}
}

func captureLog(t *testing.T) *strings.Builder { return captureLevel(t, slog.LevelError) }

func captureLevel(t *testing.T, level slog.Level) *strings.Builder {
	logged, before := new(strings.Builder), slog.Default()
	t.Cleanup(func() { slog.SetDefault(before) })
	slog.SetDefault(slog.New(slog.NewTextHandler(logged, &slog.HandlerOptions{Level: level})))
	return logged
}
