package main

import (
	"errors"

	"github.com/fencelock/fencelock/etcd"
	"github.com/fencelock/fencelock/internal/sqlkit"
	"github.com/fencelock/fencelock/redis"
)

// In mixed, each peer stands behind an in-process mutex for each name, as an expert would write it.
// Otherwise its waiters would poll by the dozen or fill its pool, and flatter us. mysql.TxLock has
// no in-process queue either, so it gets the same mutex.
//
// Both sides have the same connections in each process:
//
//   - A lock in a transaction has one pool of 16.
//   - Our leases have the four of OpenLease, and 16 for the work. The lease table has one pool of
//     20, because busy shows that a split pool slows it down.
//   - On Redis and etcd, the lock and the data share one client with the default settings.
//
// This leaves out the connection on which our waiters listen on Redis and PostgreSQL, and the spare
// pool of OpenLease, which only renews.
const (
	ourRedisClient   = "fencelock/redis, one client"
	ourEtcdClient    = "fencelock/etcd, one client"
	ourMySQLOwnPool  = "fencelock/mysql.OpenLease"
	ourWithTxLock16  = "fencelock/mysql.WithTxLock, 16"
	ourTxLock16      = "fencelock/mysql.TxLock, 16"
	peerRowLock16    = safeMySQLRow + ", 16"
	peerMySQLOnePool = safeMySQLTable + ", 20"
)

var mixedGoals = []goal{
	{"mixed", ourRedisClient, safeRedislock, locks, 1, 0},
	{"mixed", ourOwnPool, peerOnePool, locks, 1, 0},
	{"mixed", ourEtcdClient, safeMutex, locks, 0.9, 0},
	{"mixed", "fencelock/pg.WithTxLock", xactByHand, locks, 0.85, 0},
	{"mixed", ourMySQLOwnPool, peerMySQLOnePool, locks, 0.5, 0},
	{"mixed", ourMySQLOwnPool + inRow, peerMySQLOnePool, locks, 0, 0},
	{"mixed", ourWithTxLock16, peerRowLock16, locks, 0.4, 0},
	{"mixed", ourTxLock16, peerRowLock16, locks, 0, 0},
}

func init() {
	const pool16, pool20 mysqlPool = pgConnections, sqlkit.OwnConnections + pgConnections
	for _, c := range []contender{
		{who: ourRedisClient, kind: "redis", together: openOurRedisJob},
		{who: ourEtcdClient, kind: "etcd", together: openOurEtcdJob},
		{who: ourMySQLOwnPool, kind: "mysql", open: openOurMySQLPool(), store: pool16.openStore},
		{who: ourMySQLOwnPool + inRow, kind: "mysql", open: openOurMySQLPool(), store: pool16.openRowStore},
		{who: peerMySQLOnePool, kind: "mysql", peer: true, open: pool20.openTokenTable, together: pool20.openTokenTableJob},
		contender{who: ourWithTxLock16, kind: "mysql"}.withLockingStore(pool16.openWithTxLock),
		contender{who: ourTxLock16, kind: "mysql", noQueue: true}.withLockingStore(pool16.openTxLock),
		contender{who: peerRowLock16, kind: "mysql", peer: true}.withLockingStore(pool16.openRowLock),
	} {
		c.onlyIfNamed = true
		register(c)
	}
}

func openOurRedisJob(addrs []string) (locker, store, error) {
	c := dial(addrs[0])
	l, err := redis.New(c)
	fence, fenceErr := redis.NewFence(c)
	return ours{l, noLock{}.Close}, redisStore{c, fence}, errors.Join(err, fenceErr)
}

func openOurEtcdJob(addrs []string) (locker, store, error) {
	c, err := dialEtcd(addrs)
	if err != nil {
		return nil, nil, err
	}
	l, err := etcd.New(c)
	fence, fenceErr := etcd.NewFence(c)
	return ours{l, noLock{}.Close}, etcdStore{c, fence}, errors.Join(err, fenceErr)
}

func (n mysqlPool) openTokenTableJob(addrs []string) (locker, store, error) {
	db, err := n.open(addrs)
	return mysqlTokenTable(db), mysqlRowStore{sqlStore{DB: db}}, err // a pool may be closed twice
}
