package lease

import (
	"context"
	"slices"
)

// maxLooks is how many looks a Locker has under way at most. A look costs the server more than an
// attempt, so those of a crowd would delay renewals. Further callers do not wait, but make attempts.
const maxLooks = 64

// look is option.Look.Free. It reports no error, because the attempts that follow a failed look
// report whatever concerns them.
func (l *Locker) look(ctx context.Context, scope string, names []string) (free []string, answered bool) {
	names = l.withoutEntries(scope, names)
	if len(names) == 0 || !l.beginLook() {
		return names, false
	}
	defer l.endLook()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(l.open, cancel)()

	keys := make([]string, len(names))
	for i, name := range names {
		keys[i] = l.Key(name)
	}
	var indexes []int
	err := awaitAnswer(ctx, 0, func(ctx context.Context) (err error) { // no TTL depends on the answer
		indexes, err = l.looker.Look(ctx, scope, keys)
		return err
	})
	if err != nil {
		return names, false
	}
	for _, i := range indexes {
		free = append(free, names[i])
	}
	return free, true
}

func (l *Locker) beginLook() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed || l.looks == maxLooks {
		return false
	}
	l.looks++
	l.tasks.Add(1)
	return true
}

func (l *Locker) endLook() {
	l.mu.Lock()
	l.looks--
	l.mu.Unlock()
	l.tasks.Done()
}

// withoutEntries leaves out the names for which TryAcquire would return ErrHeld without a request.
func (l *Locker) withoutEntries(scope string, names []string) []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool {
		return !l.closed && l.entries[entryID{name: name, scope: scope}] != nil
	})
}
