package redis

import (
	"fmt"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/option"
)

const (
	retentionKey option.Of[time.Duration] = "redis.Retention"

	defaultRetention  = 10 * time.Minute // twice as long as a client may repeat a request
	shortestRetention = time.Minute      // the state also answers releases that are repeated
)

// Retention sets how long the server keeps the state of a name after its last grant or release. The
// default is 10 minutes, and the minimum is a minute. Each name costs memory for that long. It is an
// option for [New] and [NewTokens]. For the records of a [Fence], see [Prunable].
//
// Tokens rise without the state, too. A longer time lets Status show the last token of a free name
// for longer. A state stays beyond the retention only while its token is ahead of both the clock
// and the floor of its hash slot, as after MinToken.
//
// With this option, each grant sets the expiry, even to an earlier time, so give all users of a name
// the same value. The default never shortens an expiry.
func Retention(d time.Duration) fencelock.Option {
	return func(s *option.Set) { s.Put(retentionKey, d) }
}

// retentionOf returns the option as the scripts take it: in ms, or empty for the default.
func retentionOf(set option.Set) (string, error) {
	d, given := set.Own(retentionKey)
	if !given {
		return "", nil
	}
	if d < shortestRetention {
		return "", fmt.Errorf("option Retention(%v) is too short: the minimum is %v", d, shortestRetention)
	}
	return millis(d), nil
}
