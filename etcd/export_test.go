package etcd

import "strconv"

// QueuePrefix is what the keys in the queue of a lock begin with.
var QueuePrefix = queuePrefix

// CancelledPrefix is what the marks against late requests for a lock begin with.
func CancelledPrefix(key string) string { return sibling(key, "cancelled-") }

// PageKeys is the limit of a request with which List looks for locks.
const PageKeys = pageKeys

// CheckSettings is Check without the trial.
var CheckSettings = (*Locker).checkCluster

// Hex returns a lease as it appears in a key.
func Hex(id int64) string { return strconv.FormatInt(id, 16) }

// Sessions returns the TTLs in seconds that a Locker has asked leases for.
func Sessions(l *Locker) (seconds []int64) {
	l.driver.mu.Lock()
	defer l.driver.mu.Unlock()
	for _, s := range l.driver.sessions {
		seconds = append(seconds, s.seconds)
	}
	return seconds
}
