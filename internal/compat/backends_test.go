package compat

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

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

	// inFuture calls f with addresses at which the servers' clocks show the time future. Afterwards,
	// the clocks are right again. If tokens do not come from a clock, it just calls f.
	inFuture(f func(addrs []string))

	// dump returns all data as text, and load puts that into an empty store.
	dump() string
	load(text string)
}

// future is where the tokens of the fixtures come from. A token from the past would show nothing,
// because the clock alone would make the next one greater. MariaDB's clock ends in January 2038.
var future = time.Date(2037, time.December, 1, 0, 0, 0, 0, time.UTC)

// toLines and fromLines convert between values and JSON, one value a line.
func toLines[T any](t *testing.T, values []T) string {
	var text strings.Builder
	for _, v := range values {
		require.NoError(t, json.NewEncoder(&text).Encode(v))
	}
	return text.String()
}

func fromLines[T any](t *testing.T, text string) (values []T) {
	for line := range strings.Lines(text) {
		var v T
		require.NoError(t, json.Unmarshal([]byte(line), &v))
		values = append(values, v)
	}
	return values
}
