// Package testsemaphore tests package semaphore on each server that can look. Inside that package,
// these tests would make go mod tidy download every client for each user of a semaphore.
package testsemaphore

import (
	"cmp"
	"context"
	"crypto/rand"
	"database/sql"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	mysqldriver "github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/jackc/pgx/v5/tracelog"
	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/etcd"
	"github.com/fencelock/fencelock/internal/option"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/mysql"
	"github.com/fencelock/fencelock/pg"
	"github.com/fencelock/fencelock/pg/pgsql"
	"github.com/fencelock/fencelock/redis"
	"github.com/fencelock/fencelock/semaphore"
)

func TestMain(m *testing.M) { testserver.Main(m) }

func slot(name string, i int) string { return fmt.Sprint(name, "/semaphore/", i) }

// backend is a running server. Its Lockers have only the rights that our pages list.
type backend struct {
	addr string
	open func(t *testing.T, addr string, opts ...fencelock.Option) fencelock.Locker

	extraTrips int64         // of each attempt, to find the caller's schema
	calls      *atomic.Int64 // of all gRPC clients, whose round trips a proxy cannot count
}

// quiet keeps renewals out of the counts of requests.
var quiet = []fencelock.Option{fencelock.TTL(time.Hour), fencelock.Holder("")}

func serveRedis(t *testing.T) backend {
	s := testserver.StartRedis(t)
	s.Do(strings.Fields("ACL SETUSER app on >password ~fencelock/* resetchannels &fencelock/* " +
		"+@all -@dangerous +info")...)
	return backend{addr: s.Addr(), open: func(t *testing.T, addr string, opts ...fencelock.Option) fencelock.Locker {
		client := goredis.NewClient(&goredis.Options{
			Addr: addr, Username: "app", Password: "password", ReadTimeout: time.Minute,
		})
		t.Cleanup(func() { _ = client.Close() })
		l, err := redis.New(client, opts...)
		return testlock.Open(t, l, err)
	}}
}

// postgres creates the tables, and returns the URL of a role that does not own them.
func postgres(t *testing.T) *url.URL {
	ddl, err := pg.DDL()
	require.NoError(t, err)
	s, role := testserver.SharedPostgres(t).NewDatabase(t), "app"+strings.ToLower(rand.Text())
	s.ExecAsOwner(ddl)
	s.Exec("CREATE ROLE " + role + " LOGIN PASSWORD 'secret'")
	s.Exec(`GRANT SELECT, INSERT, UPDATE ON fencelock_locks, fencelock_fences, fencelock_bound,
		fencelock_epoch, fencelock_queues, fencelock_rows TO ` + role)
	t.Cleanup(func() { s.Exec("DROP OWNED BY " + role + "; DROP ROLE " + role) })
	u, err := url.Parse(s.URL())
	require.NoError(t, err)
	u.User = url.UserPassword(role, "secret")
	return u
}

func via(u url.URL, addr string) string {
	u.Host = addr
	return u.String()
}

// pgAt has a tracer, which prints the arguments of each statement.
func pgAt(u *url.URL) backend {
	return backend{addr: u.Host, open: func(t *testing.T, addr string, opts ...fencelock.Option) fencelock.Locker {
		config, err := pgxpool.ParseConfig(via(*u, addr))
		require.NoError(t, err)
		discard := tracelog.LoggerFunc(func(context.Context, tracelog.LogLevel, string, map[string]any) {})
		config.ConnConfig.Tracer = &tracelog.TraceLog{Logger: discard, LogLevel: tracelog.LogLevelTrace}
		l, err := pg.OpenLease(config, opts...)
		return testlock.Open(t, l, err)
	}}
}

func pgsqlAt(u *url.URL) backend {
	return backend{addr: u.Host, extraTrips: 1, open: func(t *testing.T, addr string, opts ...fencelock.Option) fencelock.Locker {
		config, err := pgx.ParseConfig(via(*u, addr))
		require.NoError(t, err)
		config.DefaultQueryExecMode = pgx.QueryExecModeExec
		l, err := pgsql.OpenLease(stdlib.GetConnector(*config), opts...)
		return testlock.Open(t, l, err)
	}}
}

func pgBouncer(t *testing.T) *url.URL {
	ddl, err := pg.DDL()
	require.NoError(t, err)
	s := testserver.SharedPostgres(t).NewDatabase(t)
	s.ExecAsOwner(ddl)
	u, err := url.Parse(testserver.PgBouncer(t, s).URL())
	require.NoError(t, err)
	return u
}

func serveMySQL(t *testing.T) backend {
	s, user := testserver.SharedMySQL(t).NewDatabase(t), rand.Text()
	owner, err := sql.Open("mysql", s.DSN())
	require.NoError(t, err)
	defer owner.Close()
	require.NoError(t, mysql.Migrate(testlock.Long(t), owner))
	s.Exec("CREATE USER " + user + " IDENTIFIED BY 'secret'")
	t.Cleanup(func() { s.Exec("DROP USER " + user) })
	for _, table := range []string{"fencelock_locks", "fencelock_fences", "fencelock_rows"} {
		s.Exec("GRANT SELECT, INSERT, UPDATE ON " + table + " TO " + user)
	}
	return backend{addr: s.Addr(), open: func(t *testing.T, addr string, opts ...fencelock.Option) fencelock.Locker {
		config, err := mysqldriver.ParseDSN(s.Via(addr))
		require.NoError(t, err)
		config.User, config.Passwd = user, "secret"
		connector, err := mysqldriver.NewConnector(config)
		require.NoError(t, err)
		l, err := mysql.OpenLease(connector, opts...)
		return testlock.Open(t, l, err)
	}}
}

func serveEtcd(t *testing.T) backend {
	e := testserver.StartEtcd(t, testserver.EtcdCheapPasswords)
	e.RequirePassword("fencelock/")
	var calls atomic.Int64
	count := func(ctx context.Context, method string, request, reply any, cc *grpc.ClientConn,
		call grpc.UnaryInvoker, opts ...grpc.CallOption,
	) error {
		calls.Add(1)
		return call(ctx, method, request, reply, cc, opts...)
	}
	return backend{addr: e.Addr(), calls: &calls, open: func(t *testing.T, addr string, opts ...fencelock.Option) fencelock.Locker {
		client, err := etcd.NewClient(clientv3.Config{
			Endpoints: []string{addr}, Username: testserver.EtcdUser, Password: testserver.EtcdPassword,
			Logger: zap.NewNop(), DialOptions: []grpc.DialOption{grpc.WithChainUnaryInterceptor(count)},
		})
		require.NoError(t, err)
		t.Cleanup(func() { _ = client.Close() })
		l, err := etcd.New(client, opts...)
		return testlock.Open(t, l, err)
	}}
}

func TestOnEachServerThatCanLook(t *testing.T) {
	for name, serve := range map[string]func(*testing.T) backend{
		"redis":           serveRedis,
		"etcd":            serveEtcd,
		"mysql":           serveMySQL,
		"pg":              func(t *testing.T) backend { return pgAt(postgres(t)) },
		"pgsql":           func(t *testing.T) backend { return pgsqlAt(postgres(t)) },
		"pg,PgBouncer":    func(t *testing.T) backend { return pgAt(pgBouncer(t)) },
		"pgsql,PgBouncer": func(t *testing.T) backend { return pgsqlAt(pgBouncer(t)) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := serve(t)
			t.Run("FewRoundTrips", func(t *testing.T) { b.refusesWithin(t, 50, 3+b.extraTrips) })
			t.Run("FewRoundTripsForManySlots", func(t *testing.T) {
				skipIfShort(t)
				b.refusesWithin(t, 1000, 15)
			})
			t.Run("LooksAgain", b.looksAgain)
			t.Run("Outage", b.tellsAnOutageFromACrowd)
			t.Run("Crowd", b.sparesABystander)
		})
	}
}

func skipIfShort(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
}

// full takes the slots of a new name, in a process of their own.
func (b backend) full(t *testing.T, n int) (name string, locks []fencelock.Lock) {
	name, holder := rand.Text(), b.open(t, b.addr, quiet...)
	for i := range n {
		locks = append(locks, testlock.Try(t, holder, slot(name, i)))
	}
	return name, locks
}

func (b backend) refusesWithin(t *testing.T, n int, limit int64) {
	name, locks := b.full(t, n)
	var proxied testserver.TripCounter
	trips := cmp.Or(b.calls, &proxied.Int64)
	s := semaphore.New(b.open(t, proxied.NewProxy(t, b.addr).Addr(), quiet...), n)
	testlock.Release(t, locks[n-1])
	last := testlock.Try(t, s, name)
	require.Equal(t, slot(name, n-1), last.Name())
	testlock.Release(t, last)
	testlock.Try(t, b.open(t, b.addr, quiet...), last.Name())

	// The least count has no login, no preparation of a statement, and no repetition after a stall.
	var counts []int64
	for range 5 {
		trips.Store(0)
		_, err := s.TryAcquire(testlock.Long(t), name)
		require.Equal(t, &fencelock.HeldError{Name: name}, err)
		counts = append(counts, trips.Load())
	}
	t.Log("round trips:", counts)
	require.LessOrEqual(t, slices.Min(counts), limit)
}

// The only slot that the look has seen free is taken before the attempt, and another one is freed.
func (b backend) looksAgain(t *testing.T) {
	name, locks := b.full(t, 10)
	l, other := b.open(t, b.addr, quiet...), b.open(t, b.addr, quiet...)
	release := func(name string) {
		isIt := func(lock fencelock.Lock) bool { return lock.Name() == name }
		testlock.Release(t, locks[slices.IndexFunc(locks, isIt)])
	}
	var freedLater string
	overtake := func(o *option.Set) {
		look := o.Look.Free
		o.Look.Free = func(ctx context.Context, scope string, names []string) ([]string, bool) {
			if freedLater != "" {
				return look(ctx, scope, names)
			}
			release(names[0])
			free, answered := look(ctx, scope, names)
			require.Equal(t, names[:1], free)
			testlock.Try(t, other, names[0])
			freedLater = names[1]
			release(freedLater)
			return free, answered
		}
	}
	lock := testlock.Try(t, semaphore.New(l, 10), name, overtake)
	require.Equal(t, freedLater, lock.Name())
}

func (b backend) tellsAnOutageFromACrowd(t *testing.T) {
	skipIfShort(t)
	proxy := testserver.NewProxy(t, b.addr)
	l := b.open(t, proxy.Addr(), quiet...)
	// refusals makes 200 calls that overlap. Those that are not refused must time out.
	refusals := func(name string, wait time.Duration) int {
		var calls sync.WaitGroup
		var held atomic.Int32
		s := semaphore.New(l, 20)
		for range 200 {
			calls.Go(func() {
				if _, err := s.Acquire(t.Context(), name, fencelock.Wait(wait)); errors.Is(err, fencelock.ErrHeld) {
					held.Add(1)
				} else {
					assert.ErrorIs(t, err, context.DeadlineExceeded)
				}
			})
			time.Sleep(2 * time.Millisecond)
		}
		calls.Wait()
		return int(held.Load())
	}
	name, _ := b.full(t, 20)
	require.Equal(t, 200, refusals(name, 5*time.Second))

	for i := range 6 {
		testlock.Try(t, l, slot("roomy", i))
	}
	proxy.Freeze(testserver.ToServer)
	defer proxy.Heal()
	require.Zero(t, refusals("roomy", 200*time.Millisecond))
}

func (b backend) sparesABystander(t *testing.T) {
	skipIfShort(t)
	name, _ := b.full(t, 100)
	l := b.open(t, b.addr)
	bystander := testlock.Try(t, l, "bystander", fencelock.TTL(6*time.Second))
	s := semaphore.New(l, 100)
	var crowd sync.WaitGroup
	ctx, cancel := context.WithTimeout(t.Context(), 7*time.Second)
	defer cancel()
	for range 2000 {
		crowd.Go(func() {
			for ctx.Err() == nil {
				_, err := s.TryAcquire(ctx, name)
				assert.Error(t, err)
				time.Sleep(100 * time.Millisecond)
			}
		})
	}
	crowd.Wait()
	testlock.Release(t, bystander)
}

// Pgpool-II sends what it takes for a read to the standby, which has not seen the release.
func TestALaggingStandbyHidesNoFreeSlot(t *testing.T) {
	skipIfShort(t)
	ddl, err := pg.DDL()
	require.NoError(t, err)
	pair := testserver.PostgresPair(t)
	pair.Primary.ExecAsOwner(ddl)
	direct, err := url.Parse(pair.Primary.URL())
	require.NoError(t, err)
	name, locks := pgAt(direct).full(t, 50)
	pair.WaitSynced()
	pair.Standby.Exec("SELECT pg_wal_replay_pause()")
	testlock.Release(t, locks[7])
	for _, setting := range []string{"", "write_function_list = 'nextval,setval'"} {
		pooled, err := url.Parse(testserver.Pgpool(t, pair, setting))
		require.NoError(t, err)
		for _, b := range []backend{pgAt(pooled), pgsqlAt(pooled)} {
			free := testlock.NotHeld(t, b.open(t, b.addr), slot(name, 6), slot(name, 7))
			require.Contains(t, free, slot(name, 7), setting)
		}
	}
}
