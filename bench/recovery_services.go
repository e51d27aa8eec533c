package main

import (
	"context"
	"database/sql"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"
	goredis "github.com/redis/go-redis/v9"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/fencelock/fencelock"
	mongolock "github.com/fencelock/fencelock/mongo"
	"github.com/fencelock/fencelock/mysql"
	"github.com/fencelock/fencelock/pg"
	"github.com/fencelock/fencelock/pg/pgsql"
	"github.com/fencelock/fencelock/redis"
	"github.com/fencelock/fencelock/redlock"
)

// service is a contender in the workload recovery. Its job locks new names, makes one round trip on
// the same pool as its work, and releases them.
type service struct {
	who, kind string
	names     int // that a job locks
	trips     int // of a job; not measured, so that each version of the library gets the same rate
	open      openHandler
}

// rate returns how many jobs arrive in a normal second.
func (s service) rate() int {
	const capacity = float64(servicePool * time.Second / serviceDelay) // round trips a second
	return int(serviceLoad * capacity / float64(s.trips))
}

// handler runs the jobs of a service.
type handler struct {
	job    func(ctx context.Context, names []string) error
	locker fencelock.Locker // nil if the job has none
}

type openHandler func(ctx context.Context, addrs []string) (handler, error)

// runsAlone is the first service, and ends before the others start. Its overload opens hundreds of
// connections at once, which can stop every process on two cores for a second.
const runsAlone = "fencelock/pg.NewAdvisory"

// services start in this order. It keeps those on PostgreSQL apart, whose overload costs the most
// processor time: the server forks for each connection that a cancelled statement has closed.
var services = []service{
	{runsAlone, "pg", 1, 3, servePGAdvisory},
	{"redislock", "redis", 1, 3, serveRedislock},
	{"fencelock/redis", "redis", 1, 3, serveRedis},
	{"cart-50: fencelock/pg.NewLease", "pg", 50, 4, servePG},
	{"cart-20: redislock", "redis", 20, 3, serveRedislock},
	{"cart-20: fencelock/pg.NewLease", "pg", 20, 4, servePG},
	{mysqlTableName, "mysql", 1, 3, serveMySQLTable},
	{"fencelock/pg.NewLease", "pg", 1, 3, servePG},
	// Its job keeps a session for four round trips, but only two of the four connections serve jobs:
	// the leader has one, and one must stay free.
	{"fencelock/mysql.NewAdvisory", "mysql", 1, 8, serveMySQL(mysql.NewAdvisory)},
	{"fencelock/pgsql.NewLease", "pg", 1, 3, servePgsql},
	{"GET_LOCK", "mysql", 1, 3, serveGetLock},
	{pgTableName, "pg", 1, 3, servePGTable},
	{"fencelock/mysql.NewLease", "mysql", 1, 3, serveMySQL(mysql.NewLease, workTTL)},
	{"cart-20: " + pgTableName, "pg", 20, 3, servePGTable},
	{"fencelock/redlock-3", "redlock-3", 1, 3, serveRedlock},
	{"redsync-3", "redlock-3", 1, 3, serveRedsync},
	{"cart-50: fencelock/redis", "redis", 50, 6, serveRedis},
	{"tx-limited: fencelock/pg.WithTxLock", "pg", 1, 3, limited(serveWithTxLock)},
	{"cart-20: fencelock/redis", "redis", 20, 6, serveRedis},
	{"tx-limited: " + xactByHand, "pg", 1, 4, limited(serveXactLock)},
	{"fencelock/mongo", "mongo", 1, 3, serveMongo},
	{"mongo lease by hand", "mongo", 1, 3, serveMongoLeases},
	{"pg session advisory lock", "pg", 1, 3, serveSessionLock},
	{"tx: fencelock/pg.WithTxLock", "pg", 1, 3, serveWithTxLock},
	{"tx: " + xactByHand, "pg", 1, 4, serveXactLock},
}

// limited makes a service refuse a job at once if it already runs two for each connection.
func limited(open openHandler) openHandler {
	return func(ctx context.Context, addrs []string) (handler, error) {
		h, err := open(ctx, addrs)
		slots := make(chan struct{}, 2*servicePool)
		return handler{locker: h.locker, job: func(ctx context.Context, names []string) error {
			select {
			case slots <- struct{}{}:
				defer func() { <-slots }()
				return h.job(ctx, names)
			default:
				return errors.New("the service is busy")
			}
		}}, err
	}
}

func ourHandler(l fencelock.Locker, work func(context.Context) error, opts ...fencelock.Option) handler {
	opts = append([]fencelock.Option{wait}, opts...)
	return handler{locker: l, job: func(ctx context.Context, names []string) error {
		if len(names) == 1 {
			return fencelock.WithLock(ctx, l, names[0],
				func(ctx context.Context, _ fencelock.Token) error { return work(ctx) }, opts...)
		}
		return fencelock.WithLocks(ctx, l, names,
			func(ctx context.Context, _ []fencelock.Token) error { return work(ctx) }, opts...)
	}}
}

func servePG(_ context.Context, addrs []string) (handler, error) {
	p, err := poolOf(addrs, servicePool)
	if err != nil {
		return handler{}, err
	}
	l, err := pg.NewLease(p)
	return ourHandler(l, p.Ping, workTTL), err
}

func servePGAdvisory(_ context.Context, addrs []string) (handler, error) {
	p, err := poolOf(addrs, servicePool)
	if err != nil {
		return handler{}, err
	}
	l, err := pg.NewAdvisory(p)
	return ourHandler(l, p.Ping), err
}

func servePgsql(_ context.Context, addrs []string) (handler, error) {
	db, err := openPgsql(addrs)
	if err != nil {
		return handler{}, err
	}
	db.SetMaxOpenConns(servicePool)
	l, err := pgsql.NewLease(db, schema)
	return ourHandler(l, db.PingContext, workTTL), err
}

func serveMySQL(create func(*sql.DB, ...fencelock.Option) (*mysql.Locker, error), opts ...fencelock.Option) openHandler {
	return func(_ context.Context, addrs []string) (handler, error) {
		db, err := mysqlPool(servicePool).open(addrs)
		if err != nil {
			return handler{}, err
		}
		l, err := create(db)
		return ourHandler(l, db.PingContext, opts...), err
	}
}

func serveRedis(_ context.Context, addrs []string) (handler, error) {
	c := goredis.NewClient(&goredis.Options{Addr: addrs[0], PoolSize: servicePool})
	l, err := redis.New(c)
	return ourHandler(l, func(ctx context.Context) error { return c.Ping(ctx).Err() }, workTTL), err
}

func serveRedlock(_ context.Context, addrs []string) (handler, error) {
	nodes := serviceNodes(addrs)
	l, err := redlock.New(nodes)
	return ourHandler(l, func(ctx context.Context) error { return nodes[0].Ping(ctx).Err() }, workTTL), err
}

func serviceNodes(addrs []string) (nodes []goredis.UniversalClient) {
	for _, addr := range addrs {
		nodes = append(nodes, goredis.NewClient(&goredis.Options{Addr: addr, PoolSize: servicePool}))
	}
	return nodes
}

func serveMongo(_ context.Context, addrs []string) (handler, error) {
	c, err := openCollection(addrs, "locks", options.Client().SetMaxPoolSize(servicePool))
	if err != nil {
		return handler{}, err
	}
	l, err := mongolock.New(c.Collection)
	return ourHandler(l, c.ping, workTTL), err
}

func (c collection) ping(ctx context.Context) error { return c.Database().Client().Ping(ctx, nil) }

func serveWithTxLock(_ context.Context, addrs []string) (handler, error) {
	p, err := poolOf(addrs, servicePool)
	return handler{job: func(ctx context.Context, names []string) error {
		return pg.WithTxLock(ctx, p, names[0], func(tx pgx.Tx) error { return tx.Conn().Ping(ctx) }, wait)
	}}, err
}
