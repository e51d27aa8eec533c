// Package slogobserver writes the events of locks to log/slog:
//
//	locker, err := redis.New(client, fencelock.Observe(slogobserver.New(slog.Default())))
//
// These are the levels. At the usual level Info, you see only what may need your attention:
//
//	acquired, renewed or released; refused because somebody else has the lock    Debug
//	the context of Acquire ended the wait                                        Debug
//	lost because the Locker was closed                                           Info
//	an acquire, renewal or release failed; a warning                             Warn
//	events were dropped because logging was too slow                             Warn
//	lost for any other reason                                                    Error
//
// Records have the attributes lock, token, took (after a loss: how long the lock was held), passed and error, as far as
// they apply. Handlers get the context of Acquire, so they can find a trace in it.
//
// If events were dropped, a separate record says how many, in the attribute dropped. The log is incomplete at that point,
// and may miss a loss.
package slogobserver

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/fencelock/fencelock"
)

// New returns a function for fencelock.Observe that logs to l, or to
// slog.Default() if l is nil.
func New(l *slog.Logger) func(context.Context, fencelock.Event) {
	return func(ctx context.Context, e fencelock.Event) {
		l := l
		if l == nil {
			l = slog.Default()
		}
		if e.Dropped > 0 {
			// A separate record, because the level of e may be too low to be logged.
			l.LogAttrs(ctx, slog.LevelWarn, "lock events dropped", slog.Int("dropped", e.Dropped))
		}
		level, text := describe(e)
		if !l.Enabled(ctx, level) {
			return
		}
		var attrs []slog.Attr
		if e.Name != "" {
			attrs = append(attrs, slog.String("lock", e.Name))
		}
		if e.Token > 0 {
			attrs = append(attrs, slog.Int64("token", int64(e.Token)))
		}
		if !e.Start.IsZero() {
			attrs = append(attrs, slog.Duration("took", time.Since(e.Start)))
		}
		if e.Passed {
			attrs = append(attrs, slog.Bool("passed", true))
		}
		if e.Err != nil {
			attrs = append(attrs, slog.Any("error", e.Err))
		}
		l.LogAttrs(ctx, level, text, attrs...)
	}
}

func describe(e fencelock.Event) (slog.Level, string) {
	var lost *fencelock.LostError
	switch {
	case e.Kind == fencelock.EventWarn:
		return slog.LevelWarn, "lock warning"
	case e.Kind == fencelock.EventRenew: // its loss is an event of its own
	case errors.As(e.Err, &lost) && lost.Reason == fencelock.Closed:
		return slog.LevelInfo, "lock lost"
	case errors.As(e.Err, &lost):
		return slog.LevelError, "lock lost"
	}
	texts := map[fencelock.EventKind][2]string{
		fencelock.EventAcquire: {"lock acquired", "lock not acquired"},
		fencelock.EventRenew:   {"lock renewed", "lock not renewed"},
		fencelock.EventRelease: {"lock released", "lock not released"},
	}[e.Kind]
	switch {
	case e.Err == nil:
		return slog.LevelDebug, texts[0]
	case errors.Is(e.Err, fencelock.ErrHeld), e.Abandoned:
		return slog.LevelDebug, texts[1]
	}
	return slog.LevelWarn, texts[1]
}
