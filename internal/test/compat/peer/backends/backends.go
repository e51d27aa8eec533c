// Package backends opens the backends of the root module for package peer.
package backends

import (
	"context"
	"database/sql"
	"errors"
	"slices"
	"time"

	_ "github.com/go-sql-driver/mysql" // the driver for database/sql
	gozk "github.com/go-zookeeper/zk"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	goredis "github.com/redis/go-redis/v9"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/etcd"
	"github.com/fencelock/fencelock/internal/test/compat/peer"
	"github.com/fencelock/fencelock/mysql"
	"github.com/fencelock/fencelock/pg"
	"github.com/fencelock/fencelock/redis"
	"github.com/fencelock/fencelock/redlock"
	"github.com/fencelock/fencelock/zk"
)

// patience replaces the default time-outs that a busy machine can reach.
const patience = 20 * time.Second

// backend is a peer.Backend that is being opened.
type backend struct {
	*peer.Backend
	opts []fencelock.Option
}

// optsIf returns the options of the backend, and more if wanted is true.
func (b *backend) optsIf(wanted bool, more fencelock.Option) []fencelock.Option {
	if !wanted {
		return b.opts
	}
	return append(slices.Clip(b.opts), more)
}

// Open is the peer.Open for all kinds of the root module.
func Open(c peer.Config, into *peer.Backend) error {
	b := &backend{into, c.Options()}
	switch c.Kind {
	case "redis":
		return b.openRedis(goredis.NewClient(&goredis.Options{Addr: c.Addrs[0], ReadTimeout: patience}))
	case "cluster":
		return b.openRedis(goredis.NewClusterClient(&goredis.ClusterOptions{Addrs: c.Addrs, ReadTimeout: patience}))
	case "redlock":
		return b.openRedlock(c.Addrs)
	case "pg.NewLease":
		return b.openPostgres(c.Addrs[0], pg.NewLease)
	case "pg.NewAdvisory":
		return b.openPostgres(c.Addrs[0], pg.NewAdvisory)
	case "pg.NewRow":
		return b.openPostgres(c.Addrs[0], pg.NewRow)
	case "mysql.NewLease":
		return b.openMySQL(c.Addrs[0], mysql.NewLease)
	case "mysql.NewAdvisory":
		return b.openMySQL(c.Addrs[0], mysql.NewAdvisory)
	case "mysql.NewRow":
		return b.openMySQL(c.Addrs[0], mysql.NewRow)
	case "etcd":
		return b.openEtcd(c.Addrs)
	case "zk":
		return b.openZooKeeper(c.Addrs)
	}
	return b.openRecords(c)
}

func (b *backend) openRedis(client goredis.UniversalClient) (err error) {
	b.Closers = append(b.Closers, func() { _ = client.Close() })
	b.Locker, err = redis.New(client, b.opts...)
	return errors.Join(err, b.storeInRedis(client))
}

// openRedlock keeps the fence and the token source at the first node.
func (b *backend) openRedlock(addrs []string) (err error) {
	var nodes []goredis.UniversalClient
	for _, addr := range addrs {
		client := goredis.NewClient(&goredis.Options{Addr: addr, ReadTimeout: patience})
		nodes, b.Closers = append(nodes, client), append(b.Closers, func() { _ = client.Close() })
	}
	b.Locker, err = redlock.New(nodes, append([]fencelock.Option{redlock.NodeTimeout(patience)}, b.opts...)...)
	return errors.Join(err, b.storeInRedis(nodes[0]))
}

func (b *backend) storeInRedis(client redis.Client) error {
	fence, err := redis.NewFence(client, b.opts...)
	if err != nil {
		return err
	}
	b.Fence = func(ctx context.Context, name string, t fencelock.Token, writeOnce bool) error {
		if !writeOnce {
			return fence.Admit(ctx, name, t)
		}
		_, failed := fence.Strict().Do(ctx, name, t, "return 1", nil)
		return failed
	}
	b.countInRedis(fence)
	b.Tokens, err = redis.NewTokens(client, b.opts...)
	return err
}

func (b *backend) openPostgres(url string, newLocker func(*pgxpool.Pool, ...fencelock.Option) (*pg.Locker, error)) error {
	pool, err := pgxpool.New(context.Background(), url)
	if err != nil {
		return err
	}
	b.Closers = append(b.Closers, pool.Close)
	b.Migrate = func(ctx context.Context) error { return pg.Migrate(ctx, pool) }
	b.Fence = func(ctx context.Context, name string, t fencelock.Token, writeOnce bool) error {
		return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
			fence, failed := pg.NewFence(tx, b.opts...)
			if failed != nil {
				return failed
			}
			if writeOnce {
				fence = fence.Strict()
			}
			return fence.Admit(ctx, name, t)
		})
	}
	b.TxLock = func(ctx context.Context, name string) error {
		return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
			_, failed := pg.TxLock(ctx, tx, name, b.opts...)
			return failed
		})
	}
	b.WithTxLock = func(ctx context.Context, name string) error {
		return pg.WithTxLock(ctx, pool, name, func(pgx.Tx) error { return nil }, b.opts...)
	}
	b.WithFence = func(ctx context.Context, name string, t fencelock.Token, strict bool, result error) error {
		return pg.WithFence(ctx, pool, name, t, func(pgx.Tx) error { return result }, b.optsIf(strict, pg.Strict())...)
	}
	if b.Tokens, err = pg.NewTokens(pool, b.opts...); err != nil {
		return err
	}
	b.Locker, err = newLocker(pool, b.opts...)
	return err
}

func (b *backend) openMySQL(dsn string, newLocker func(*sql.DB, ...fencelock.Option) (*mysql.Locker, error)) error {
	db, err := sql.Open("mysql", dsn)
	if err != nil {
		return err
	}
	b.Closers = append(b.Closers, func() { _ = db.Close() })
	b.Migrate = func(ctx context.Context) error { return mysql.Migrate(ctx, db) }
	b.Fence = func(ctx context.Context, name string, t fencelock.Token, writeOnce bool) error {
		tx, failed := beginReadCommitted(ctx, db)
		if failed != nil {
			return failed
		}
		defer func() { _ = tx.Rollback() }()
		fence, failed := mysql.NewFence(tx, b.opts...)
		if failed != nil {
			return failed
		}
		if writeOnce {
			fence = fence.Strict()
		}
		if failed = fence.Admit(ctx, name, t); failed != nil {
			return failed
		}
		return tx.Commit()
	}
	b.TxLock = func(ctx context.Context, name string) error {
		tx, failed := beginReadCommitted(ctx, db)
		if failed != nil {
			return failed
		}
		defer func() { _ = tx.Rollback() }()
		if _, failed = mysql.TxLock(ctx, tx, name, b.opts...); failed != nil {
			return failed
		}
		return tx.Commit()
	}
	b.WithTxLock = func(ctx context.Context, name string) error {
		return mysql.WithTxLock(ctx, db, name, func(*sql.Tx) error { return nil }, b.opts...)
	}
	b.WithFence = func(ctx context.Context, name string, t fencelock.Token, strict bool, result error) error {
		return mysql.WithFence(ctx, db, name, t, func(*sql.Tx) error { return result }, b.optsIf(strict, mysql.Strict())...)
	}
	if b.Tokens, err = mysql.NewTokens(db, b.opts...); err != nil {
		return err
	}
	b.Locker, err = newLocker(db, b.opts...)
	return err
}

// beginReadCommitted also sets the level of the session, because older releases refuse the option
// with which TxLock and NewFence learn it.
func beginReadCommitted(ctx context.Context, db *sql.DB) (*sql.Tx, error) {
	tx, err := db.BeginTx(ctx, &sql.TxOptions{Isolation: sql.LevelReadCommitted})
	if err != nil {
		return nil, err
	}
	if _, err = tx.ExecContext(ctx, "SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED"); err != nil {
		return nil, errors.Join(err, tx.Rollback())
	}
	return tx, nil
}

func (b *backend) openEtcd(addrs []string) error {
	client, err := clientv3.New(clientv3.Config{Endpoints: addrs})
	if err != nil {
		return err
	}
	b.Closers = append(b.Closers, func() { _ = client.Close() })
	fence, err := etcd.NewFence(client, b.opts...)
	if err != nil {
		return err
	}
	b.Fence = func(ctx context.Context, name string, t fencelock.Token, writeOnce bool) error {
		if writeOnce {
			return fence.Strict().Put(ctx, name, t, "data", name)
		}
		return fence.Admit(ctx, name, t)
	}
	if b.Tokens, err = etcd.NewTokens(client, b.opts...); err != nil {
		return err
	}
	b.Locker, err = etcd.New(client, b.opts...)
	return err
}

func (b *backend) openZooKeeper(addrs []string) error {
	conn, _, err := gozk.Connect(addrs, 30*time.Second, gozk.WithLogInfo(false))
	if err != nil {
		return err
	}
	b.Closers = append(b.Closers, conn.Close)
	fence, err := zk.NewFence(conn, b.opts...)
	if err != nil {
		return err
	}
	b.Fence = func(ctx context.Context, name string, t fencelock.Token, writeOnce bool) error {
		if writeOnce {
			return fence.Strict().Set(ctx, name, t, "/", []byte(name))
		}
		return fence.Admit(ctx, name, t)
	}
	if b.Tokens, err = zk.NewTokens(conn, b.opts...); err != nil {
		return err
	}
	b.Locker, err = zk.New(addrs, b.opts...)
	return err
}
