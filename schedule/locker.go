package schedule

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/option"
)

// settings are those of the backend behind a Locker and its wrappers.
type settings struct{ option.Set }

// probe returns the settings of l. It sends nothing, unless l drops the options.
func probe(ctx context.Context, l fencelock.Locker, name string) (settings, error) {
	const hold = time.Second
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), maxMargin)
	defer cancel()
	var found *settings
	lock, err := l.Acquire(ctx, name, fencelock.Wait(0), fencelock.MinHold(hold),
		option.Probe(func(s option.Set) {
			found = &settings{s}
			cancel() // a wrapper must not retry
		}))
	if err == nil {
		_ = lock.Release(ctx) // if this fails, the lock expires
	}
	switch {
	case found == nil && err != nil:
		return settings{}, fmt.Errorf("cannot use this Locker: %w", err)
	case found == nil, found.MinHold != hold:
		return settings{}, unsuitable("it does not pass its options on to a backend; " +
			"use the Locker of a backend itself, such as that of redis.New or pg.NewLease")
	}
	return *found, nil
}

// check refuses a Locker that could repeat s, or skip it without an error.
func (c settings) check(s slot) error {
	ttl := c.ttl(s)
	shortest, longest := s.ttlRange()
	switch {
	case c.Scheduling.Refusal != "":
		return unsuitable(c.Scheduling.Refusal)
	case s.period < c.Scheduling.MinPeriod:
		return unsuitable(fmt.Sprintf("its server's clock is too coarse for a period of %v; "+
			"choose %v or more, or use redis.New or pg.NewLease", s.period, c.Scheduling.MinPeriod))
	case ttl < shortest || ttl > longest:
		return unsuitable(fmt.Sprintf("its TTL is fixed at %v, but a period of %v needs %v to %v; "+
			"create a Locker with such a TTL, or use redis.New or pg.NewLease",
			ttl, s.period, shortest, longest))
	}
	return nil
}

func unsuitable(why string) error {
	return option.Invalid(errors.New("this Locker cannot keep a schedule: " + why))
}

// fixedTTL reports whether the TTL is that of a session, or one that a wrapper gives to each call.
func (c settings) fixedTTL() bool { return c.Fixed(option.TTL) || c.Given(option.TTL) }

// ttl returns the TTL of the locks of s.
func (c settings) ttl(s slot) time.Duration {
	if granted := c.Scheduling.GrantedTTL; granted != nil && granted() != 0 {
		return granted()
	}
	if c.fixedTTL() {
		return c.TTL
	}
	shortest, longest := s.ttlRange()
	return min(max(c.TTL, shortest), longest)
}

// options adds the TTL of s to opts, if a call may choose it.
func (c settings) options(s slot, opts ...fencelock.Option) []fencelock.Option {
	if c.fixedTTL() {
		return opts
	}
	return append(opts, fencelock.TTL(c.ttl(s)))
}
