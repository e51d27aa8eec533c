package testserver

import (
	"os"
	"syscall"
)

// mongod cannot skip fsync as our other servers do, and on a busy disk a write can outlast the TTL
// of a test. So SharedMongoDB and StartOldMongoDB keep their data in memory, if there is room.
const (
	shmDir     = "/dev/shm"
	mongodRoom = 2 << 30 // bytes
)

// sharedMongoDB removes its folder when it ends, because that may not be the one from share.
type sharedMongoDB struct{ *MongoDB }

func startSharedMongoDB(path, dir string) (sharedMongoDB, error) {
	dir = dirOnTmpfs(shmDir, mongodRoom, dir)
	m, err := startMongoDBPrimary(path, dir)
	if err != nil {
		_ = os.RemoveAll(dir)
	}
	return sharedMongoDB{m}, err
}

func (m sharedMongoDB) end() {
	m.MongoDB.end()
	_ = os.RemoveAll(m.Dir())
}

// dirOnTmpfs returns a new folder in parent if that is a writable tmpfs with room free bytes.
func dirOnTmpfs(parent string, room uint64, fallback string) string {
	const tmpfsMagic = 0x01021994
	var fs syscall.Statfs_t
	if syscall.Statfs(parent, &fs) != nil || fs.Type != tmpfsMagic || fs.Bavail*uint64(fs.Bsize) < room {
		return fallback
	}
	dir, err := os.MkdirTemp(parent, "fencelock-")
	if err != nil {
		return fallback
	}
	return dir
}
