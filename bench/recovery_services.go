package main

import (
	"context"
	"crypto/rand"
	"errors"
	"time"

	"github.com/bsm/redislock"
	"github.com/jackc/pgx/v5"
	goredis "github.com/redis/go-redis/v9"
	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/fencelock/fencelock"
	mongolock "github.com/fencelock/fencelock/mongo"
	"github.com/fencelock/fencelock/mysql"
	"github.com/fencelock/fencelock/pg"
	"github.com/fencelock/fencelock/pg/pgsql"
	"github.com/fencelock/fencelock/redis"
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

// services start in this order. It keeps those on PostgreSQL apart, whose overload costs the most
// processor time: the server forks for each connection that a cancelled statement has closed.
var services = []service{
	{"cart-5: fencelock/pg.NewLease", "pg", 5, 4, servePG},
	{"cart-5: fencelock/redis", "redis", 5, 6, serveRedis},
	{"cart-50: fencelock/pg.NewLease", "pg", 50, 4, servePG},
	{"cart-50: fencelock/redis", "redis", 50, 6, serveRedis},
	{"cart-20: fencelock/pg.NewLease", "pg", 20, 4, servePG},
	{"cart-20: fencelock/redis", "redis", 20, 6, serveRedis},
	{"cart-20: " + pgTableName, "pg", 20, 3, servePGTable},
	{"cart-20: redislock", "redis", 20, 3, serveRedislock},
	{"fencelock/mysql.NewLease", "mysql", 1, 3, serveMySQL},
	{mysqlTableName, "mysql", 1, 3, serveMySQLTable},
	{"fencelock/pg.NewLease", "pg", 1, 3, servePG},
	{"fencelock/pgsql.NewLease", "pg", 1, 3, servePgsql},
	{pgTableName, "pg", 1, 3, servePGTable},
	{"fencelock/redis", "redis", 1, 3, serveRedis},
	{"redislock", "redis", 1, 3, serveRedislock},
	{"fencelock/mongo", "mongo", 1, 3, serveMongo},
	{"limited: fencelock/mongo", "mongo", 1, 3, limited(serveMongo)},
	{"mongo lease by hand", "mongo", 1, 3, serveMongoLeases},
	{"tx-limited: fencelock/pg.WithTxLock", "pg", 1, 3, limited(serveWithTxLock)},
	{"tx-limited: " + xactByHand, "pg", 1, 4, limited(serveXactLock)},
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

func ourHandler(l fencelock.Locker, work func(context.Context) error) handler {
	return handler{locker: l, job: func(ctx context.Context, names []string) error {
		if len(names) == 1 {
			return fencelock.WithLock(ctx, l, names[0],
				func(ctx context.Context, _ fencelock.Token) error { return work(ctx) })
		}
		return fencelock.WithLocks(ctx, l, names,
			func(ctx context.Context, _ []fencelock.Token) error { return work(ctx) })
	}}
}

func servePG(ctx context.Context, addrs []string) (handler, error) {
	p, err := poolOf(addrs, servicePool)
	if err != nil {
		return handler{}, err
	}
	l, err := pg.NewLease(p)
	return ourHandler(l, p.Ping), errors.Join(err, pg.Migrate(ctx, p))
}

func servePgsql(ctx context.Context, addrs []string) (handler, error) {
	db, err := openPgsql(addrs)
	if err != nil {
		return handler{}, err
	}
	db.SetMaxOpenConns(servicePool)
	l, err := pgsql.NewLease(db, schema)
	return ourHandler(l, db.PingContext), errors.Join(err, pgsql.Migrate(ctx, db, schema))
}

func serveMySQL(ctx context.Context, addrs []string) (handler, error) {
	db, err := openMySQL(addrs)
	if err != nil {
		return handler{}, err
	}
	db.SetMaxOpenConns(servicePool)
	l, err := mysql.NewLease(db)
	return ourHandler(l, db.PingContext), errors.Join(err, mysql.Migrate(ctx, db))
}

func serveRedis(_ context.Context, addrs []string) (handler, error) {
	c := goredis.NewClient(&goredis.Options{Addr: addrs[0], PoolSize: servicePool})
	l, err := redis.New(c)
	return ourHandler(l, func(ctx context.Context) error { return c.Ping(ctx).Err() }), err
}

func serveMongo(_ context.Context, addrs []string) (handler, error) {
	c, err := openCollection(addrs, "locks", options.Client().SetMaxPoolSize(servicePool))
	if err != nil {
		return handler{}, err
	}
	l, err := mongolock.New(c.Collection)
	return ourHandler(l, c.ping), err
}

func (c collection) ping(ctx context.Context) error { return c.Database().Client().Ping(ctx, nil) }

func serveWithTxLock(ctx context.Context, addrs []string) (handler, error) {
	p, err := poolOf(addrs, servicePool)
	if err != nil {
		return handler{}, err
	}
	return handler{job: func(ctx context.Context, names []string) error {
		return pg.WithTxLock(ctx, p, names[0], func(tx pgx.Tx) error { return tx.Conn().Ping(ctx) })
	}}, pg.Migrate(ctx, p)
}

func serveXactLock(_ context.Context, addrs []string) (handler, error) {
	const lock = "SELECT pg_advisory_xact_lock(hashtextextended($1, 0))"
	p, err := poolOf(addrs, servicePool)
	return handler{job: func(ctx context.Context, names []string) error {
		return pgx.BeginFunc(ctx, p, func(tx pgx.Tx) error {
			if _, lockErr := tx.Exec(ctx, lock, names[0]); lockErr != nil {
				return lockErr
			}
			return tx.Conn().Ping(ctx)
		})
	}}, err
}

// leaseRequest acquires or releases leases that are written by hand.
type leaseRequest func(ctx context.Context, names []string, owner string) error

// handlerByHand gives up an acquisition at the deadline. Unlike our locks, it does not undo that
// attempt, whose names may then stay taken until they expire.
func handlerByHand(acquire, release leaseRequest, work func(context.Context) error) handler {
	return handler{job: func(ctx context.Context, names []string) error {
		owner := rand.Text()
		if err := acquire(ctx, names, owner); err != nil {
			return err
		}
		return errors.Join(work(ctx), release(context.WithoutCancel(ctx), names, owner))
	}}
}

func servePGTable(_ context.Context, addrs []string) (handler, error) {
	p, err := poolOf(addrs, servicePool)
	exec := func(statement string) leaseRequest {
		return func(ctx context.Context, names []string, owner string) error {
			_, execErr := p.Exec(ctx, statement, names, owner)
			return execErr
		}
	}
	return handlerByHand(exec(acquireAll), exec(releaseAll), p.Ping), err
}

func serveMySQLTable(_ context.Context, addrs []string) (handler, error) {
	const (
		acquire = `INSERT INTO leases VALUES (?, ?, UTC_TIMESTAMP(3) + INTERVAL 30 SECOND)`
		release = `DELETE FROM leases WHERE name = ? AND owner = ?`
	)
	db, err := openMySQL(addrs)
	if err != nil {
		return handler{}, err
	}
	db.SetMaxOpenConns(servicePool)
	exec := func(statement string) leaseRequest {
		return func(ctx context.Context, names []string, owner string) error {
			return oneRow(rowsAffected(db.ExecContext(ctx, statement, names[0], owner)))
		}
	}
	return handlerByHand(exec(acquire), exec(release), db.PingContext), nil
}

func serveMongoLeases(_ context.Context, addrs []string) (handler, error) {
	c, err := openCollection(addrs, "leases", options.Client().SetMaxPoolSize(servicePool))
	acquire := func(ctx context.Context, names []string, owner string) error {
		lease := bson.M{"_id": names[0], "owner": owner, "expires": time.Now().Add(30 * time.Second)}
		_, insertErr := c.InsertOne(ctx, lease)
		return insertErr
	}
	release := func(ctx context.Context, names []string, owner string) error {
		return mongoLeases{c}.release(ctx, names[0], owner)
	}
	return handlerByHand(acquire, release, c.ping), err
}

func serveRedislock(_ context.Context, addrs []string) (handler, error) {
	c := goredis.NewClient(&goredis.Options{Addr: addrs[0], PoolSize: servicePool})
	return handler{job: func(ctx context.Context, names []string) error {
		lock, err := redislock.ObtainMulti(ctx, c, names, 30*time.Second, nil)
		if err != nil {
			return err
		}
		return errors.Join(c.Ping(ctx).Err(), lock.Release(context.WithoutCancel(ctx)))
	}}, nil
}
