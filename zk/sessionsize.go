package zk

import "errors"

// When a session ends, the server writes the paths of all its nodes into one record of its log. If
// the record is larger than twice jute.maxbuffer, which makes 2 MiB by default, no server can read
// it: followers drop out, and none restarts (ZOOKEEPER-4306). We cannot ask the server for its
// limit, so we stay a little below the default.
const maxSessionSize = 2_000_000

// errSessionFull refuses an attempt that would exceed maxSessionSize.
var errSessionFull = errors.New("zk: this Locker holds or awaits too many locks; " +
	"with more, ZooKeeper could fail to restart (ZOOKEEPER-4306); " +
	"spread the locks over several Lockers, or use shorter names")

// sizeOf returns what the node of an attempt takes: its path, and the length of the path.
func sizeOf(a *attempt) int {
	const length, number = 4, 10
	return length + len(a.queue) + len("/") + len(nodeName(a.request)) + number
}
