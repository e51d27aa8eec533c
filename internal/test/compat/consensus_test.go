package compat

import (
	"errors"
	"path"
	"slices"
	"testing"
	"time"

	gozk "github.com/go-zookeeper/zk"
	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/fencelock/fencelock/internal/test/compat/harness"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

// The tokens of etcd and ZooKeeper come from the server's own count of changes, the revision or the
// zxid. No request sets that count, so load makes changes until it has reached that of the dump.

// entry is a line of a dump: a key of etcd or a node of ZooKeeper.
type entry struct {
	Key      string
	Value    string `json:",omitempty"`
	Version  int64  // how often it was written, as the server counts
	Revision int64  // of its last change
}

type etcdStore struct {
	t      *testing.T
	client *clientv3.Client
}

func serveEtcd(*testing.T) func(*testing.T) store {
	return func(t *testing.T) store {
		client, err := clientv3.New(clientv3.Config{Endpoints: []string{testserver.StartEtcd(t, "--unsafe-no-fsync").Addr()}})
		require.NoError(t, err)
		t.Cleanup(func() { client.Close() })
		return etcdStore{t, client}
	}
}

func (e etcdStore) addrs() []string           { return e.client.Endpoints() }
func (e etcdStore) inFuture(f func([]string)) { f(e.addrs()) }

// dump includes the key "data", which every strict write changes. So one entry is as recent as the
// last token.
func (e etcdStore) dump() string {
	resp, err := e.client.Get(e.t.Context(), "", clientv3.WithPrefix())
	require.NoError(e.t, err)
	var all []entry
	for _, kv := range resp.Kvs {
		require.Zero(e.t, kv.Lease, "%s belongs to a session", kv.Key)
		all = append(all, entry{string(kv.Key), string(kv.Value), kv.Version, kv.ModRevision})
	}
	return harness.ToLines(e.t, all)
}

func (e etcdStore) load(text string) {
	var revision, last int64
	put := func(key, value string) {
		resp, err := e.client.Put(e.t.Context(), key, value)
		require.NoError(e.t, err)
		revision = resp.Header.Revision
	}
	for _, kv := range harness.FromLines[entry](e.t, text) {
		for range kv.Version {
			put(kv.Key, kv.Value)
		}
		last = max(last, kv.Revision)
	}
	for revision < last {
		put("data", "")
	}
}

type zooKeeperStore struct {
	t    *testing.T
	addr string
	conn *gozk.Conn
}

// serveZooKeeper starts only one server, because that is dear.
func serveZooKeeper(t *testing.T) func(*testing.T) store {
	addr := testserver.StartZooKeeper(t, "forceSync=no").Addr()
	conn, _, err := gozk.Connect([]string{addr}, time.Minute, gozk.WithLogInfo(false))
	require.NoError(t, err)
	t.Cleanup(conn.Close)
	return func(t *testing.T) store {
		z := zooKeeperStore{t, addr, conn}
		for _, node := range slices.Backward(z.tree("/")[1:]) {
			if failed := conn.Delete(node.Key, -1); !errors.Is(failed, gozk.ErrNoNode) {
				require.NoError(t, failed)
			}
		}
		return z
	}
}

func (z zooKeeperStore) addrs() []string           { return []string{z.addr} }
func (z zooKeeperStore) inFuture(f func([]string)) { f(z.addrs()) }

// tree returns a node and all below it, parents first.
func (z zooKeeperStore) tree(node string) []entry {
	data, stat, err := z.conn.Get(node)
	var children []string
	if err == nil {
		children, _, err = z.conn.Children(node)
	}
	if node == "/zookeeper" || errors.Is(err, gozk.ErrNoNode) { // the server deletes empty containers
		return nil
	}
	require.NoError(z.t, err)
	all := []entry{{node, string(data), int64(stat.Version), stat.Mzxid}}
	for _, child := range slices.Sorted(slices.Values(children)) {
		all = append(all, z.tree(path.Join(node, child))...)
	}
	return all
}

// dump includes the root, which every strict write changes. So one entry is as recent as the last
// token.
func (z zooKeeperStore) dump() string { return harness.ToLines(z.t, z.tree("/")) }

func (z zooKeeperStore) load(text string) {
	var zxid, last int64
	set := func(node, data string) {
		stat, err := z.conn.Set(node, []byte(data), -1)
		require.NoError(z.t, err)
		zxid = stat.Mzxid
	}
	for _, node := range harness.FromLines[entry](z.t, text) {
		if last = max(last, node.Revision); node.Key == "/" {
			continue
		}
		_, err := z.conn.Create(node.Key, []byte(node.Value), 0, gozk.WorldACL(gozk.PermAll))
		require.NoError(z.t, err)
		for range node.Version {
			set(node.Key, node.Value)
		}
	}
	for zxid < last {
		set("/", "")
	}
}
