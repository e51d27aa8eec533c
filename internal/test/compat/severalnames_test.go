package compat

import (
	"context"
	"database/sql"
	"testing"
	"time"

	gozk "github.com/go-zookeeper/zk"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/etcd"
	"github.com/fencelock/fencelock/internal/test/compat/harness"
	"github.com/fencelock/fencelock/internal/test/compat/peer"
	"github.com/fencelock/fencelock/internal/test/testargs"
	"github.com/fencelock/fencelock/internal/test/testfence"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/mysql"
	"github.com/fencelock/fencelock/pg"
	"github.com/fencelock/fencelock/pg/pgsql"
	"github.com/fencelock/fencelock/redis"
	"github.com/fencelock/fencelock/zk"
)

// shareNames lets an old process, which admits one name at a time, meet a strict write of the
// present code under two names.
func shareNames(t *testing.T, write testfence.WriteAll, old harness.Process) {
	names, ctx := []string{"{several}b", "{several}a"}, testlock.Long(t)
	for i, taken := range names {
		token := fencelock.Token(10 * (i + 1))
		old.Do(t, peer.Admit, taken, token+1)
		testargs.RequireStale(t, write(ctx, names, []fencelock.Token{token, token}), taken)

		old.Do(t, peer.WriteOnce, taken, token+1)
		testargs.RequireStale(t, write(ctx, names, []fencelock.Token{token + 1, token + 1}), taken)

		require.NoError(t, write(ctx, names, []fencelock.Token{token + 2, token + 2}))
		for _, name := range names {
			old.Refuses(t, peer.Admit, name, token+1)
			old.Refuses(t, peer.WriteOnce, name, token+2)
			old.Do(t, peer.Admit, name, token+2)
		}
	}
}

// openWriteAll returns a strict write under several names, on the store of the peer's fence.
func openWriteAll(t *testing.T, c peer.Config) testfence.WriteAll {
	switch c.Kind {
	case "redis", "redlock":
		return doAll(t, goredis.NewClient(&goredis.Options{Addr: c.Addrs[0]}))
	case "cluster":
		return doAll(t, goredis.NewClusterClient(&goredis.ClusterOptions{Addrs: c.Addrs}))
	case "pg.NewLease", "pg.NewRow":
		return pgxWithFences(t, c.Addrs[0])
	case "pg.NewAdvisory":
		db := openDB(t, "pgx", c.Addrs[0])
		return func(ctx context.Context, names []string, tokens []fencelock.Token) error {
			return pgsql.WithFences(ctx, db, names, tokens, func(*sql.Tx) error { return nil }, pgsql.Strict())
		}
	case "mysql.NewLease", "mysql.NewAdvisory", "mysql.NewRow":
		db := openDB(t, "mysql", c.Addrs[0])
		return func(ctx context.Context, names []string, tokens []fencelock.Token) error {
			return mysql.WithFences(ctx, db, names, tokens, func(*sql.Tx) error { return nil }, mysql.Strict())
		}
	case "etcd":
		return txnAll(t, c.Addrs)
	default:
		require.Equal(t, "zk", c.Kind)
		return multiAll(t, c.Addrs)
	}
}

func openDB(t *testing.T, driver, url string) *sql.DB {
	db, err := sql.Open(driver, url)
	require.NoError(t, err)
	t.Cleanup(func() { _ = db.Close() })
	return db
}

func doAll(t *testing.T, client goredis.UniversalClient) testfence.WriteAll {
	t.Cleanup(func() { _ = client.Close() })
	fence, err := redis.NewFence(client)
	require.NoError(t, err)
	return func(ctx context.Context, names []string, tokens []fencelock.Token) error {
		_, failure := fence.Strict().DoAll(ctx, names, tokens, "return 1", nil)
		return failure
	}
}

func pgxWithFences(t *testing.T, url string) testfence.WriteAll {
	pool, err := pgxpool.New(t.Context(), url)
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	return func(ctx context.Context, names []string, tokens []fencelock.Token) error {
		return pg.WithFences(ctx, pool, names, tokens, func(pgx.Tx) error { return nil }, pg.Strict())
	}
}

func txnAll(t *testing.T, addrs []string) testfence.WriteAll {
	client, err := clientv3.New(clientv3.Config{Endpoints: addrs})
	require.NoError(t, err)
	t.Cleanup(func() { _ = client.Close() })
	fence, err := etcd.NewFence(client)
	require.NoError(t, err)
	return func(ctx context.Context, names []string, tokens []fencelock.Token) error {
		_, failure := fence.Strict().TxnAll(ctx, names, tokens, nil, []clientv3.Op{clientv3.OpPut("data", "")}, nil)
		return failure
	}
}

func multiAll(t *testing.T, addrs []string) testfence.WriteAll {
	conn, _, err := gozk.Connect(addrs, 30*time.Second, gozk.WithLogInfo(false))
	require.NoError(t, err)
	t.Cleanup(conn.Close)
	fence, err := zk.NewFence(conn)
	require.NoError(t, err)
	return func(ctx context.Context, names []string, tokens []fencelock.Token) error {
		_, failure := fence.Strict().MultiAll(ctx, names, tokens, &gozk.CheckVersionRequest{Path: "/", Version: -1})
		return failure
	}
}
