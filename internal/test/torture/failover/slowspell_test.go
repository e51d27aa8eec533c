//go:build linux

package failover

import (
	"database/sql"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	mongolock "github.com/fencelock/fencelock/mongo"
	"github.com/fencelock/fencelock/mysql"
	"github.com/fencelock/fencelock/pg"
)

// slowLinks are the proxies between one Locker and its servers.
type slowLinks []*testserver.Proxy

// to returns the address of a new proxy to addr.
func (l *slowLinks) to(t *testing.T, addr string) string {
	p := testserver.NewProxy(t, addr)
	*l = append(*l, p)
	return p.Addr()
}

func (l *slowLinks) delay(d time.Duration) {
	for _, p := range *l {
		p.Delay(testserver.ToClient, d, 0)
	}
}

// slowSetUps open a Locker as its page does, and return its TTL. The other SQL leases, kube and
// s3 run the slow spell in their own packages.
var slowSetUps = map[string]func(*testing.T, *slowLinks) (fencelock.Locker, time.Duration){
	"redis": func(t *testing.T, links *slowLinks) (fencelock.Locker, time.Duration) {
		addr := links.to(t, testserver.StartRedis(t).Addr())
		locker, client, err := openRedis(&goredis.UniversalOptions{Addrs: []string{addr}})
		t.Cleanup(func() { _ = client.Close() })
		return testlock.Open(t, locker, err), redisTTL
	},
	"redlock": func(t *testing.T, links *slowLinks) (fencelock.Locker, time.Duration) {
		node := func() string { return links.to(t, testserver.StartRedis(t).Addr()) }
		locker, nodes, err := openRedlock([]string{node(), node(), node()})
		for _, client := range nodes {
			t.Cleanup(func() { _ = client.Close() })
		}
		return testlock.Open(t, locker, err), redlockTTL
	},
	"etcd": func(t *testing.T, links *slowLinks) (fencelock.Locker, time.Duration) {
		locker, _ := onEtcd(t, []string{links.to(t, testserver.StartEtcd(t).Addr())})
		return locker, etcdTTL
	},
	"zk": func(t *testing.T, links *slowLinks) (fencelock.Locker, time.Duration) {
		server := testserver.StartZooKeeper(t, "tickTime=2000", "maxSessionTimeout=60000")
		locker, err := openZooKeeper([]string{links.to(t, server.Addr())})
		return testlock.Open(t, locker, err), zkTTL
	},
	"mongo": func(t *testing.T, links *slowLinks) (fencelock.Locker, time.Duration) {
		uri := "mongodb://" + links.to(t, testserver.StartMongoDBPrimary(t).Addr()) + "/?directConnection=true"
		locks := dialMongoDB(t, uri).Database("shop").Collection("locks")
		require.NoError(t, mongolock.Migrate(testlock.Bulk(t), locks))
		locker, _ := onMongoDB(t, uri)
		return locker, mongoTTL
	},
	// Callers that give up close their connections, so these locks depend on a slow login.
	"pg.OpenLease": func(t *testing.T, links *slowLinks) (fencelock.Locker, time.Duration) {
		server := testserver.StartPostgres(t)
		server.RequireLogin()
		url := server.Via(links.to(t, server.Addr())) + "&target_session_attrs=read-write"
		locker, pool, err := pg.Open(url)
		require.NoError(t, err)
		t.Cleanup(pool.Close)
		require.NoError(t, pg.Migrate(testlock.Bulk(t), pool))
		return testlock.Open(t, locker, err), sqlTTL
	},
	"pg.NewAdvisory": func(t *testing.T, links *slowLinks) (fencelock.Locker, time.Duration) {
		server := testserver.StartPostgres(t)
		server.RequireLogin()
		pool, err := pgxpool.New(t.Context(), server.Via(links.to(t, server.Addr())))
		require.NoError(t, err)
		t.Cleanup(pool.Close)
		require.NoError(t, pg.Migrate(testlock.Bulk(t), pool))
		locker, err := pg.NewAdvisory(pool, fencelock.TTL(sqlTTL))
		return testlock.Open(t, locker, err), sqlTTL
	},
	"mysql.NewAdvisory": func(t *testing.T, links *slowLinks) (fencelock.Locker, time.Duration) {
		server := testserver.StartMySQL(t)
		db, err := sql.Open("mysql", server.Via(links.to(t, server.Addr())))
		require.NoError(t, err)
		t.Cleanup(func() { _ = db.Close() })
		require.NoError(t, mysql.Migrate(testlock.Bulk(t), db))
		locker, err := mysql.NewAdvisory(db, fencelock.TTL(sqlTTL))
		return testlock.Open(t, locker, err), sqlTTL
	},
}

// It does not run beside the other tests, whose pauses the start of its servers would lengthen.
func TestLocksOutlastASlowSpell(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make long-failover runs it")
	}
	t.Setenv("ETCD_CLIENT_DEBUG", "error") // by default, it logs each call that gives up

	var all sync.WaitGroup // t.Parallel would run too few at once
	for name, open := range slowSetUps {
		all.Go(func() {
			t.Run(name, func(t *testing.T) {
				var links slowLinks
				locker, ttl := open(t, &links)
				testlock.SlowSpell{Locker: locker, TTL: ttl, Delay: links.delay}.Run(t)
			})
		})
	}
	all.Wait()
}
