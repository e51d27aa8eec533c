package torture

import (
	"context"
	"database/sql"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	driver "github.com/go-sql-driver/mysql"
	gozk "github.com/go-zookeeper/zk"
	"github.com/jackc/pgx/v5/pgxpool"
	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/etcd"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/mysql"
	"github.com/fencelock/fencelock/pg"
	"github.com/fencelock/fencelock/redis"
	"github.com/fencelock/fencelock/redlock"
	"github.com/fencelock/fencelock/zk"
)

const prefix = "fencelock/" // the default

func init() {
	backends = map[string]backend{
		"redis":          {time.Second, onRedis, openRedis},
		"redlock":        {time.Second, onRedlock, openRedlock},
		"pg-lease":       {time.Second, onPostgres, openPG(pg.NewLease)},
		"pg-group-lease": {time.Second, onPostgresInGroups, openPGInGroups},
		"pg-advisory":    {2 * time.Second, onSessions, openPG(pg.NewAdvisory)},
		"pg-row":         {2 * time.Second, onSessions, openPG(pg.NewRow)},
		"mysql-lease":    {time.Second, onMySQL, openMySQL(mysql.NewLease)},
		"mysql-advisory": {2 * time.Second, onMySQLSessions, openMySQL(mysql.NewAdvisory)},
		"mysql-row":      {2 * time.Second, onMySQLSessions, openMySQL(mysql.NewRow)},
		"etcd":           {2 * time.Second, onEtcd, openEtcd},
		"etcd-auth":      {2 * time.Second, onEtcdWithPassword, openEtcdWithPassword},
		"zk":             {2 * time.Second, onZooKeeper, openZK},
	}
}

func soon(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(t.Context()), 20*time.Second)
	t.Cleanup(cancel)
	return ctx
}

// redises is the world of those nodes that serve at the moment. The clocks of a
// majority of all are stepped.
func redises(all []*testserver.Redis, serving func() []*testserver.Redis) world {
	return world{
		wall: true,
		urls: func(addrs []string) []string { return addrs },
		step: func(d time.Duration) {
			for _, node := range all[:len(all)/2+1] {
				node.StepClock(d)
			}
		},
		remove: func(name string) {
			nodes := serving()
			for _, node := range nodes[:len(nodes)/2+1] {
				node.Do("DEL", prefix+name)
			}
		},
		residue: func() (left []string) {
			for _, node := range serving() {
				for _, key := range node.Do("KEYS", prefix+"*").([]any) {
					// Other strings only say for a while that an attempt was cancelled.
					if node.Do("TYPE", key.(string)) == "string" && !strings.HasSuffix(key.(string), ":fencelock") {
						left = append(left, key.(string))
					}
				}
			}
			return left
		},
	}
}

func startRedis(t *testing.T, n int) (nodes []*testserver.Redis) {
	for range n {
		nodes = append(nodes, testserver.StartDurableRedis(t))
	}
	return nodes
}

func onRedis(t *testing.T) world {
	r := &replicated{nodes: startRedis(t, 2)}
	r.front = testserver.NewProxy(t, r.primary().Addr())
	w := redises(r.nodes, func() []*testserver.Redis { return r.nodes[:1] })
	w.nodes, w.addrs = []node{r}, []string{r.front.Addr()}
	step := w.step
	w.step = func(d time.Duration) {
		step(d)
		r.stepped(d)
	}
	w.forget = func(d time.Duration) {
		// The states expire, as after the retention. Only the floors keep the tokens rising.
		const expire = `for _, key in ipairs(redis.call('KEYS', '*:state:fencelock')) do redis.call('DEL', key) end`
		w.step(-d)
		for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
			r.primary().Do("EVAL", expire, "0")
		}
	}
	w.failover = func() { r.failover(t) }
	w.planned = func() { r.plannedFailover(t) }
	return w
}

// replicated is a primary, the first of its nodes, with one to take its place. A
// worker reaches whichever is the primary at the same address, the front.
type replicated struct {
	nodes []*testserver.Redis
	front *testserver.Proxy
	again time.Time // when a clock that was set back is where it was
}

func (r *replicated) primary() *testserver.Redis { return r.nodes[0] }

func (r *replicated) Pause()   { r.primary().Pause() }
func (r *replicated) Resume()  { r.primary().Resume() }
func (r *replicated) Kill()    { r.primary().Kill() }
func (r *replicated) Restart() { r.primary().Restart() }

func (r *replicated) stepped(d time.Duration) {
	if d < 0 {
		r.again = later(r.again, time.Now()).Add(-d)
	}
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// failover promotes a replica that has followed up to a moment ago. What the primary
// has acknowledged since then is lost, counters of tokens, too. They rise only as
// long as no clock has been set back meanwhile, so it waits for that.
func (r *replicated) failover(t *testing.T) {
	time.Sleep(time.Until(r.again))
	replica := r.follow(t)
	// A planned failover may have left connections to the replica. They must not write to it while the primary still serves.
	r.front.Retarget(r.primary().Addr())
	replica.Do("REPLICAOF", "NO", "ONE")
	time.Sleep(100 * time.Millisecond)
	r.front.Retarget(replica.Addr())
	slices.Reverse(r.nodes)
}

// plannedFailover swaps the roles of the two servers and loses no write. The address leads to the new primary from now on.
// As behind a DNS name, this concerns new connections only: open ones, such as subscriptions, stay at the old primary.
func (r *replicated) plannedFailover(t *testing.T) {
	replica := r.follow(t)
	r.primary().FailOver(replica)
	r.front.RetargetNew(replica.Addr())
	slices.Reverse(r.nodes)
}

// follow makes the second node a replica of the primary, and returns it when it has all data, in memory and on disk.
func (r *replicated) follow(t *testing.T) *testserver.Redis {
	replica := r.nodes[1]
	host, port, err := net.SplitHostPort(r.primary().Addr())
	require.NoError(t, err)
	replica.Do("REPLICAOF", host, port)
	require.Eventually(t, func() bool {
		// After a full copy, Redis writes its log anew. If it were killed before the end of that, the data would be lost.
		disk := replica.Info("persistence")
		return replica.Info("replication")["master_link_status"] == "up" &&
			disk["aof_rewrite_in_progress"] == "0" && disk["aof_rewrite_scheduled"] == "0"
	}, 20*time.Second, time.Millisecond)
	return replica
}

func onRedlock(t *testing.T) world {
	nodes := startRedis(t, 3)
	w := redises(nodes, func() []*testserver.Redis { return nodes })
	for _, n := range nodes {
		w.nodes, w.addrs = append(w.nodes, n), append(w.addrs, n.Addr())
	}
	w.wipe = func() { nodes[0].Do("FLUSHALL") }
	w.redundant, w.voters = true, nodes
	return w
}

func dialRedis(addr string) *goredis.Client {
	return goredis.NewClient(&goredis.Options{Addr: addr, DialTimeout: time.Second, ReadTimeout: time.Second, MaxRetries: -1})
}

// owned is a Locker with a client of its own.
type owned struct {
	locker
	free func()
}

func (o owned) Close(ctx context.Context) error {
	defer o.free()
	return o.locker.Close(ctx)
}

// sqlLocker is a Locker whose database also has TxLock.
type sqlLocker struct {
	owned
	increment incrementer
	guards
}

func openRedis(servers []string, opts ...fencelock.Option) (locker, error) {
	c := dialRedis(servers[0])
	l, err := redis.New(c, opts...)
	return owned{l, func() { _ = c.Close() }}, err
}

func openRedlock(servers []string, opts ...fencelock.Option) (locker, error) {
	var nodes []goredis.UniversalClient
	for _, addr := range servers {
		nodes = append(nodes, dialRedis(addr))
	}
	l, err := redlock.New(nodes, opts...)
	return owned{l, func() {
		for _, n := range nodes {
			_ = n.Close()
		}
	}}, err
}

func onPostgres(t *testing.T) world {
	s := testserver.StartPostgres(t, "max_connections=400", "fsync=on")
	pool, err := pgxpool.New(soon(t), s.URL())
	require.NoError(t, err)
	require.NoError(t, pg.Migrate(soon(t), pool))
	_, err = pool.Exec(soon(t), countersTable)
	require.NoError(t, err)
	pool.Close()
	return world{
		nodes: []node{s}, addrs: []string{s.Addr()},
		urls:   func(addrs []string) []string { return []string{s.Via(addrs[0])} },
		remove: func(name string) { s.Exec("UPDATE fencelock_locks SET owner = NULL WHERE name = $1", prefix+name) },
		terminate: func() {
			s.Exec(`SELECT pg_terminate_backend(pid) FROM pg_stat_activity
				WHERE datname = current_database() AND pid <> pg_backend_pid() ORDER BY random() LIMIT 1`)
		},
		residue: func() []string {
			return append(s.Strings("SELECT name FROM fencelock_locks WHERE owner IS NOT NULL AND expires_at > clock_timestamp()"),
				s.Strings("SELECT 'advisory lock of ' || pid FROM pg_locks WHERE locktype = 'advisory'")...)
		},
	}
}

// onSessions is onPostgres where the hold is a session.
func onSessions(t *testing.T) world {
	w := onPostgres(t)
	w.remove, w.session = nil, true
	return w
}

func openPG[L locker](create func(*pgxpool.Pool, ...fencelock.Option) (L, error)) func([]string, ...fencelock.Option) (locker, error) {
	return func(servers []string, opts ...fencelock.Option) (locker, error) {
		pool, err := pgxpool.New(context.Background(), servers[0]+"&pool_max_conns=10&connect_timeout=2")
		if err != nil {
			return nil, err
		}
		l, err := create(pool, opts...)
		return sqlLocker{owned{l, pool.Close}, pgIncrementer(pool), pgGuards(pool)}, err
	}
}

func onMySQL(t *testing.T) world {
	// The proxy may never tell the server that the connection of a transaction has ended.
	s := testserver.StartMySQL(t, "--innodb-flush-log-at-trx-commit=1", "--loose-idle-transaction-timeout=2")
	s.Exec(countersTable)
	db, err := sql.Open("mysql", s.DSN())
	require.NoError(t, err)
	require.NoError(t, mysql.Migrate(soon(t), db))
	require.NoError(t, db.Close())
	return world{
		nodes: []node{s}, addrs: []string{s.Addr()},
		urls: func(addrs []string) []string { return []string{s.Via(addrs[0])} },
		remove: func(name string) { // a search by name would lock all rows, and could deadlock with the workers
			s.Exec("UPDATE fencelock_locks SET owner = NULL WHERE lock_key = UNHEX(SHA2(?, 256))", prefix+name)
		},
		terminate: func() {
			for _, id := range s.Strings("SELECT ID FROM information_schema.PROCESSLIST WHERE USER = 'fencelock' ORDER BY RAND() LIMIT 1") {
				_, _ = s.Try("KILL CONNECTION " + id) // it may have ended
			}
		},
		residue: func() []string {
			return s.Strings(`SELECT name FROM fencelock_locks
				WHERE owner IS NOT NULL AND expires_at > TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6))
				OR IS_USED_LOCK(LOWER(HEX(lock_key))) OR IS_USED_LOCK(SHA2(CONCAT('row of ', name), 256))`)
		},
	}
}

// onMySQLSessions is onMySQL where the hold is a session.
func onMySQLSessions(t *testing.T) world {
	w := onMySQL(t)
	w.remove, w.session, w.pings = nil, true, true
	return w
}

type silent struct{}

func (silent) Print(...any) {}

func openMySQL(create func(*sql.DB, ...fencelock.Option) (*mysql.Locker, error)) func([]string, ...fencelock.Option) (locker, error) {
	return func(servers []string, opts ...fencelock.Option) (locker, error) {
		c, err := driver.ParseDSN(servers[0])
		if err != nil {
			return nil, err
		}
		c.Timeout, c.Logger = 2*time.Second, silent{}
		connector, err := driver.NewConnector(c)
		if err != nil {
			return nil, err
		}
		db := sql.OpenDB(connector)
		l, err := create(db, opts...)
		return sqlLocker{owned{l, func() { _ = db.Close() }}, mysqlIncrementer(db), mysqlGuards(db)}, err
	}
}

func onEtcd(t *testing.T) world { return etcdWorld(t, testserver.EtcdCluster(t), "") }

// onEtcdWithPassword also lets the tokens of the clients expire after a few seconds.
func onEtcdWithPassword(t *testing.T) world {
	e := testserver.EtcdCluster(t, "--auth-token-ttl=5")
	e.Members[0].RequirePassword(prefix)
	return etcdWorld(t, e, "root")
}

func etcdWorld(t *testing.T, e *testserver.Etcds, user string) world {
	c, err := dialEtcd(e.Addrs(), user)
	require.NoError(t, err)
	t.Cleanup(func() { _ = c.Close() })
	keys := func(ctx context.Context, begin string) (keys []string) {
		resp, err := c.Get(ctx, prefix+begin, clientv3.WithPrefix(), clientv3.WithSort(clientv3.SortByCreateRevision, clientv3.SortAscend))
		require.NoError(t, err)
		for _, kv := range resp.Kvs {
			if !strings.Contains(string(kv.Key), "%") {
				keys = append(keys, string(kv.Key))
			}
		}
		return keys
	}
	w := world{
		addrs: e.Addrs(), leader: func() node { return e.Leader() },
		urls: func(addrs []string) []string { return addrs },
		remove: func(name string) {
			if keys := keys(soon(t), name+"#"); len(keys) > 0 {
				_, err := c.Delete(soon(t), keys[0])
				require.NoError(t, err)
			}
		},
		compact: func() {
			resp, err := c.Get(soon(t), "x")
			require.NoError(t, err)
			_, err = c.Compact(soon(t), resp.Header.Revision)
			require.NoError(t, err)
		},
		residue: func() []string { return keys(soon(t), "") },
	}
	for _, m := range e.Members {
		w.nodes = append(w.nodes, m)
	}
	return w
}

// dialEtcd logs in if there is a user.
func dialEtcd(addrs []string, user string) (*clientv3.Client, error) {
	c := clientv3.Config{Endpoints: addrs, DialKeepAliveTime: 10 * time.Second, DialKeepAliveTimeout: time.Second, Logger: zap.NewNop()}
	if user != "" {
		c.Username, c.Password = user, testserver.EtcdPassword
	}
	return clientv3.New(c)
}

func openEtcd(servers []string, opts ...fencelock.Option) (locker, error) {
	return openEtcdAs("", servers, opts)
}

func openEtcdWithPassword(servers []string, opts ...fencelock.Option) (locker, error) {
	return openEtcdAs(testserver.EtcdUser, servers, opts)
}

func openEtcdAs(user string, servers []string, opts []fencelock.Option) (locker, error) {
	c, err := dialEtcd(servers, user)
	if err != nil {
		return nil, err
	}
	l, err := etcd.New(c, opts...)
	return owned{l, func() { _ = c.Close() }}, err
}

func onZooKeeper(t *testing.T) world {
	e := testserver.ZooKeeperEnsemble(t)
	queue := func(name string, do func(c *gozk.Conn, parent string, children []string) (done bool)) {
		c, _, err := gozk.Connect(e.Addrs(), 10*time.Second, gozk.WithLogger(quiet{}))
		require.NoError(t, err)
		defer c.Close()
		parent := "/fencelock/" + name
		for range 20 { // the queue changes meanwhile
			children, _, err := c.Children(parent)
			slices.SortFunc(children, func(a, b string) int { return strings.Compare(a[max(0, len(a)-10):], b[max(0, len(b)-10):]) })
			if err != nil || do(c, parent, children) {
				return
			}
		}
	}
	w := world{
		addrs: e.Addrs(), leader: func() node { return e.Leader() },
		urls: func(addrs []string) []string { return addrs },
		remove: func(name string) {
			queue(name, func(c *gozk.Conn, parent string, children []string) bool {
				if len(children) > 0 {
					_ = c.Delete(parent+"/"+children[0], -1) // it may have gone
				}
				return true
			})
		},
		reap: func(name string) { // as the server does with an empty queue; then its sequence begins anew
			queue(name, func(c *gozk.Conn, parent string, children []string) bool {
				var all []any
				for _, child := range children {
					all = append(all, &gozk.DeleteRequest{Path: parent + "/" + child, Version: -1})
				}
				_, err := c.Multi(append(all, &gozk.DeleteRequest{Path: parent, Version: -1})...)
				return err == nil
			})
		},
		residue: func() []string { return e.Leader().Ephemerals() },
	}
	for _, m := range e.Members {
		w.nodes = append(w.nodes, m)
	}
	return w
}

type quiet struct{}

func (quiet) Printf(string, ...any) {}

func openZK(servers []string, opts ...fencelock.Option) (locker, error) {
	return zk.New(servers, opts...)
}
