package zk_test

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	gozk "github.com/go-zookeeper/zk"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/zk"
)

var _ fencelock.Checker = (*zk.Locker)(nil)

func TestTheFixForASessionTimeoutThatTheServerHasChangedKeepsItsData(t *testing.T) {
	t.Parallel()
	z := testserver.StartZooKeeper(t, "minSessionTimeout=26000", "maxSessionTimeout=28000", "maxClientCnxns=8")
	testlock.Check(t, open(t, one(z), fencelock.TTL(27*time.Second))).RequireOnly(t)
	others := client(t, z.Addr())
	_, err := others.Create("/foreign", []byte("kept"), gozk.FlagPersistent, gozk.WorldACL(gozk.PermAll))
	require.NoError(t, err)
	others.Close()

	cut := testlock.Check(t, open(t, one(z)))
	cut.RequireOnly(t, "warning session")
	raised := testlock.Check(t, open(t, one(z), fencelock.TTL(24*time.Second)))
	raised.RequireOnly(t, "unknown trial", "failure session")

	config, err := os.OpenFile(filepath.Join(z.Dir(), "zoo.cfg"), os.O_WRONLY|os.O_APPEND, 0)
	require.NoError(t, err)
	for _, f := range []fencelock.Finding{
		cut.Require(t, "session", fencelock.LevelWarning, "set the TTL to 28s", "zoo.cfg", "other clients"),
		raised.Require(t, "session", fencelock.LevelFailure, "set the TTL to 26s", "zoo.cfg", "other clients"),
	} {
		_, err = fmt.Fprintln(config, regexp.MustCompile(`\w+=\d+`).FindString(f.Fix))
		require.NoError(t, err)
	}
	require.NoError(t, config.Close())
	z.Restart()
	testlock.Check(t, open(t, one(z))).RequireOnly(t)
	testlock.Check(t, open(t, one(z), fencelock.TTL(24*time.Second))).RequireOnly(t)
	data, _, err := client(t, z.Addr()).Get("/foreign")
	require.NoError(t, err)
	require.Equal(t, "kept", string(data))
}

func TestCheckFindsThatTheServerRefusesTheLocker(t *testing.T) {
	z := testserver.SharedZooKeeper(t)
	forbidden := forbid(t, z)
	for _, addrs := range [][]string{one(z), {z.Addr(), testserver.NewProxy(t, z.Addr()).Addr()}} {
		found := testlock.Check(t, open(t, addrs, forbidden))
		require.NotEqual(t, fencelock.LevelOK, found.Levels()["members"])
		found.Require(t, "trial", fencelock.LevelFailure, "the check's own names are forbidden")
	}

	found := testlock.Check(t, open(t, one(z), zk.Auth("unknown", []byte("user:secret"))))
	found.RequireOnly(t, "unknown trial", "failure session")
	require.NotContains(t, found.Require(t, "session", fencelock.LevelFailure, `scheme "unknown"`).String(), "secret")
}

func TestCheckFindsServersThatAreNotOneEnsemble(t *testing.T) {
	t.Parallel()
	z, other := testserver.SharedZooKeeper(t), testserver.StartZooKeeper(t)
	prefix := fencelock.Prefix(testserver.Prefix(t))
	found := testlock.Check(t, open(t, []string{z.Addr(), other.Addr()}, prefix, patient))
	found.RequireOnly(t, "unknown trial", "failure members")
	found.Require(t, "members", fencelock.LevelFailure, z.Addr(), other.Addr(), "two holders")
	eventually(t, func() bool { return len(other.Sessions())+len(other.Ephemerals()) == 0 }, "the check has left nothing")

	alias := testserver.NewProxy(t, z.Addr())
	found = testlock.Check(t, open(t, []string{z.Addr(), alias.Addr()}, prefix))
	found.RequireOnly(t)
	found.Require(t, "members", fencelock.LevelOK, "2 addresses")

	alias.Cut()
	found = testlock.Check(t, open(t, []string{z.Addr(), alias.Addr()}, prefix))
	found.RequireOnly(t, "warning members")
	found.Require(t, "members", fencelock.LevelWarning, alias.Addr())
}

func TestCheckComparesTheAddressesOfOneName(t *testing.T) {
	t.Parallel()
	z, other := testserver.SharedZooKeeper(t), testserver.StartZooKeeper(t)
	l := open(t, []string{"ensemble:2181"}, fencelock.Prefix(testserver.Prefix(t)))
	zk.Resolve(l, map[string]string{"127.0.0.1": z.Addr(), "127.0.0.2": other.Addr(), "::1": "never dialled"})
	testlock.Check(t, l).RequireOnly(t, "unknown trial", "failure members")
}

func TestCheckPassesOnAnEnsemble(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	t.Parallel()
	e := testserver.ZooKeeperEnsemble(t)
	found := testlock.Check(t, open(t, e.Addrs()))
	found.RequireOnly(t)
	found.Require(t, "members", fencelock.LevelOK, "3 addresses")

	e.Follower().Pause()
	testlock.Check(t, open(t, e.Addrs())).RequireOnly(t, "warning members")
}

// A job may be releasing its lock just then, and would find its session closed.
func TestCheckDoesNotCloseTheSessionOfTheLocker(t *testing.T) {
	t.Parallel()
	z, prefix := testserver.SharedZooKeeper(t), testserver.Prefix(t)
	l, c := open(t, one(z), fencelock.Prefix(prefix), fencelock.TTL(2*time.Minute)), client(t, z.Addr())
	sessionOfAJob := func() int64 {
		defer release(t, acquire(t, l, "job"))
		nodes, _, err := c.Children(zk.Parent(prefix, "job"))
		require.NoError(t, err)
		_, stat, err := c.Get(zk.Parent(prefix, "job") + "/" + nodes[0])
		require.NoError(t, err)
		return stat.EphemeralOwner
	}
	before := sessionOfAJob()
	testlock.Check(t, l).RequireOnly(t)
	require.Equal(t, before, sessionOfAJob())
}
