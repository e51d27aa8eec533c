package redis

import (
	"fmt"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/option"
)

const (
	retentionKey option.Key = "redis.Retention"

	defaultRetention  = 7 * 24 * time.Hour
	shortestRetention = time.Minute // the state also answers releases that are repeated
)

// Retention sets how long the server keeps the state of a name after its last token. The default is
// 7 days, and the minimum is a minute. Shorten it if you lock many names only once, because each costs
// memory for that long. It is an option for [New] and [NewTokens]; the records of a [Fence] never
// expire.
//
// Without the state, the next token comes from the server's clock alone. So tokens keep rising as long
// as that clock is not set back by more than d. The Locker that made the last grant decides, so give
// all users of a name the same value. Processes of a release without this option do not renew the
// state at every grant, so stop them first.
func Retention(d time.Duration) fencelock.Option {
	return func(s *option.Set) { s.Put(retentionKey, d) }
}

// retentionOf returns the value of the option in ms, as the scripts take it.
func retentionOf(set option.Set) (string, error) {
	d, given := set.Own(retentionKey).(time.Duration)
	if !given {
		d = defaultRetention
	}
	if d < shortestRetention {
		return "", fmt.Errorf("option Retention(%v) is too short: the minimum is %v", d, shortestRetention)
	}
	return millis(d), nil
}
