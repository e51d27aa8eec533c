package compat

import "testing"

// backend is a kind of server with the kinds of Locker that use it.
type backend struct {
	name     string
	kinds    []string
	prefixes []string // "": the default

	// serve starts what the stores of a test share. The function that it returns makes an empty
	// store, and may destroy the one before.
	serve func(t *testing.T) func(t *testing.T) store
}

var backends = []backend{
	{"zk", []string{"zk"}, []string{"", "shop/"}, serveZooKeeper},
	{"mysql", []string{"mysql.NewLease", "mysql.NewAdvisory", "mysql.NewRow"}, []string{"", "shop/"}, serveMySQL},
	{"pg", []string{"pg.NewLease", "pg.NewAdvisory", "pg.NewRow"}, []string{"", "shop/"}, servePostgres},
	{"cluster", []string{"cluster"}, []string{"", "{shop}/"}, serveCluster},
	{"etcd", []string{"etcd"}, []string{"", "shop/"}, serveEtcd},
	{"redis", []string{"redis"}, []string{"", "shop:", "{shop}/"}, serveRedis(1)},
	{"redlock", []string{"redlock"}, []string{"", "{shop}/"}, serveRedis(3)},
}

// store is the data of one backend.
type store interface {
	// addrs returns peer.Config.Addrs.
	addrs() []string

	// inFuture calls f with addresses at which the servers' clocks show harness.Future. Afterwards,
	// the clocks are right again. If tokens do not come from a clock, it just calls f.
	inFuture(f func(addrs []string))

	// dump returns all data as text, and load puts that into an empty store.
	dump() string
	load(text string)
}
