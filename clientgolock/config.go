package clientgolock

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/fencelock/fencelock"
)

// Config repeats the settings of the elector and of the Locker, which a [Lock] cannot read. The
// zero value fits the defaults of controller-runtime and of fencelock.
type Config struct {
	// RenewDeadline and RetryPeriod must be at least those of the elector. The defaults are 10 s
	// and 2 s. An elector with a longer RenewDeadline fails all its renewals. A longer RetryPeriod
	// goes unnoticed, and shortens the time that the work has to stop.
	RenewDeadline, RetryPeriod time.Duration

	// StopTime is how long the leader's work may go on after its context has ended. The default is
	// 5 s.
	StopTime time.Duration

	// TTL is the Locker's option [fencelock.TTL], 30 s by default. [New] refuses one below 1.6 times
	// the margin. A Locker whose locks turn out to be valid for too short a time never leads, and
	// the elector logs the numbers. ZooKeeper needs twice the TTL, because its holders give up after
	// half of it. That is more than the usual maxSessionTimeout of 40 s, so raise that setting, too.
	TTL time.Duration

	// Identity is the Locker's option [fencelock.Holder], and has the same default. OnNewLeader
	// gets Identity on the leader, and the leader's Holder on the followers.
	Identity string

	// MinToken, if not zero, asks for greater tokens; see [fencelock.MinToken].
	MinToken fencelock.Token
}

// The bounds of a duration. Below, its unit is missing. Above, sums could overflow.
const minDuration, maxDuration = time.Millisecond, 365 * 24 * time.Hour

func (c Config) withDefaults() Config {
	c.RenewDeadline = cmp.Or(c.RenewDeadline, 10*time.Second)
	c.RetryPeriod = cmp.Or(c.RetryPeriod, 2*time.Second)
	c.StopTime = cmp.Or(c.StopTime, 5*time.Second)
	c.TTL = cmp.Or(c.TTL, 30*time.Second)
	if c.Identity == "" {
		host, _ := os.Hostname()
		program := append(os.Args, "")[0] // a process can be started without any arguments
		c.Identity = fmt.Sprintf("%s %s[%d]", host, filepath.Base(program), os.Getpid())
	}
	return c
}

func (c Config) check() error {
	for _, field := range []struct {
		name  string
		value time.Duration
	}{{"RenewDeadline", c.RenewDeadline}, {"RetryPeriod", c.RetryPeriod}, {"StopTime", c.StopTime}, {"TTL", c.TTL}} {
		if field.value < minDuration || field.value > maxDuration {
			return fmt.Errorf("%s is %v, but must be between a millisecond and a year", field.name, field.value)
		}
	}
	if c.MinToken < 0 {
		return fmt.Errorf("MinToken is %d, but tokens are positive", c.MinToken)
	}
	if c.TTL < c.minTTL() {
		return fmt.Errorf("a TTL of %v is too short: %s; give the Locker a TTL of at least %v and repeat it in Config.TTL, "+
			"or shorten these times", c.TTL, c.explainMargin(), c.minTTL())
	}
	return nil
}

// margin is how long the leader's work can go on after a successful renewal of the elector.
func (c Config) margin() time.Duration { return c.RetryPeriod + c.RenewDeadline + c.StopTime }

// minFresh is the least that Valid may return for a new lock. A Locker renews a lock when a third of
// that time has passed, and the rest must still cover the margin.
func (c Config) minFresh() time.Duration { return c.margin() * 3 / 2 }

// minTTL adds room for the server's latency and the Locker's allowance for clock drift.
func (c Config) minTTL() time.Duration { return c.margin() * 8 / 5 }

func (c Config) explainMargin() string {
	return fmt.Sprintf("the leader needs %v to stop (RetryPeriod %v + RenewDeadline %v + StopTime %v)",
		c.margin(), c.RetryPeriod, c.RenewDeadline, c.StopTime)
}
