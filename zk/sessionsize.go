package zk

import "fmt"

// When a session ends, the server writes the paths of all its nodes into one record of its log. If
// the record is larger than twice jute.maxbuffer, which makes 2 MiB by default, no server can read
// it: followers drop out, and none restarts (ZOOKEEPER-4306). We cannot ask the server for its
// limit, so we warn at half the default.
const sessionSizeWarning = 1 << 20

// sessionSize adds up what the attempts of a session would take in that record.
type sessionSize struct {
	bytes  int
	warned bool
}

// sizeOf returns what the node of an attempt takes: its path, and the length of the path.
func sizeOf(a *attempt) int {
	const length, number = 4, 10
	return length + len(a.queue) + len("/") + len(nodeName(a.request)) + number
}

// add returns a warning when the session has become too large, once.
func (s *sessionSize) add(a *attempt) (warning error) {
	s.bytes += sizeOf(a)
	if s.bytes <= sessionSizeWarning || s.warned {
		return nil
	}
	s.warned = true
	return fmt.Errorf("zk: the paths of the locks that this Locker holds or awaits take %d bytes; if its session ends with more than 2 MiB, "+
		"a ZooKeeper with the default settings cannot restart (ZOOKEEPER-4306); spread the locks over several Lockers, "+
		"use shorter names, or raise jute.maxbuffer on all servers", s.bytes)
}

func (s *sessionSize) remove(a *attempt) { s.bytes -= sizeOf(a) }
