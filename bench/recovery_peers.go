package main

import (
	"context"
	"crypto/rand"
	"errors"
	"time"

	"github.com/bsm/redislock"
	"github.com/go-redsync/redsync/v4"
	redsyncredis "github.com/go-redsync/redsync/v4/redis"
	redsyncgoredis "github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/jackc/pgx/v5"
	goredis "github.com/redis/go-redis/v9"
	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo/options"
)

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
	db, err := mysqlPool(servicePool).open(addrs)
	if err != nil {
		return handler{}, err
	}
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

func serveRedsync(_ context.Context, addrs []string) (handler, error) {
	nodes := serviceNodes(addrs)
	var pools []redsyncredis.Pool
	for _, node := range nodes {
		pools = append(pools, redsyncgoredis.NewPool(node))
	}
	locks := redsync.New(pools...)
	return handler{job: func(ctx context.Context, names []string) error {
		m := locks.NewMutex(names[0], redsync.WithExpiry(30*time.Second))
		if err := m.LockContext(ctx); err != nil {
			return err
		}
		err := nodes[0].Ping(ctx).Err()
		_, unlockErr := m.UnlockContext(context.WithoutCancel(ctx))
		return errors.Join(err, unlockErr)
	}}, nil
}

// serveSessionLock works on the connection of its lock. If the job needed a second one, four
// holders would wait for each other.
func serveSessionLock(_ context.Context, addrs []string) (handler, error) {
	const (
		lock   = "SELECT pg_advisory_lock(hashtextextended($1, 0))"
		unlock = "SELECT pg_advisory_unlock(hashtextextended($1, 0))"
	)
	p, openErr := poolOf(addrs, servicePool)
	return handler{job: func(ctx context.Context, names []string) error {
		c, err := p.Acquire(ctx)
		if err != nil {
			return err
		}
		defer c.Release()
		if _, err = c.Exec(ctx, lock, names[0]); err != nil {
			return err
		}
		err = c.Ping(ctx)
		_, unlockErr := c.Exec(context.WithoutCancel(ctx), unlock, names[0])
		return errors.Join(err, unlockErr)
	}}, openErr
}

// serveGetLock is serveSessionLock for MySQL. The names are new, so GET_LOCK grants each at once.
func serveGetLock(_ context.Context, addrs []string) (handler, error) {
	db, openErr := mysqlPool(servicePool).open(addrs)
	if openErr != nil {
		return handler{}, openErr
	}
	return handler{job: func(ctx context.Context, names []string) error {
		c, err := db.Conn(ctx)
		if err != nil {
			return err
		}
		defer func() { _ = c.Close() }()
		if _, err = c.ExecContext(ctx, "DO GET_LOCK(?, 3600)", names[0]); err != nil {
			return err
		}
		err = c.PingContext(ctx)
		_, unlockErr := c.ExecContext(context.WithoutCancel(ctx), "DO RELEASE_LOCK(?)", names[0])
		return errors.Join(err, unlockErr)
	}}, nil
}
