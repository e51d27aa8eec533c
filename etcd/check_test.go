package etcd_test

import (
	"context"
	"fmt"
	"io"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/etcd"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

var _ fencelock.Checker = (*etcd.Locker)(nil)

const warning, failure = fencelock.LevelWarning, fencelock.LevelFailure

func TestCheckOfOneMember(t *testing.T) {
	t.Parallel()
	e := testserver.SharedEtcd(t)
	found := testlock.Check(t, open(t, one(e), fencelock.TTL(10*time.Second)))
	found.RequireOnly(t)
	require.Len(t, found, 6)

	t.Run("PasswordInAnEndpoint", func(t *testing.T) {
		down := testserver.NewProxy(t, e.Addr())
		down.Cut()
		wrong := "http://user:secret@" + down.Addr()
		found = testlock.Check(t, open(t, []string{e.Addr(), wrong}))
		found.RequireOnly(t, "warning members")
		found.Require(t, "members", warning, down.Addr())
		found.Require(t, "version", fencelock.LevelOK, "on the members that have answered")
		require.NotContains(t, fmt.Sprint(found), "secret")
		_, err := open(t, []string{wrong}).Check(long(t))
		require.ErrorContains(t, err, down.Addr())
		require.NotContains(t, err.Error(), "secret")
	})
}

func TestCheckOfACluster(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	t.Parallel()
	e := testserver.EtcdCluster(t, "--auto-compaction-retention=1h")
	testlock.Check(t, open(t, e.Addrs())).RequireOnly(t)

	found := testlock.Check(t, open(t, e.Addrs(), fencelock.TTL(29*time.Second)))
	found.RequireOnly(t, "warning ttl")
	found.Require(t, "ttl", warning, "raise the TTL to 30s")

	alias := testserver.NewProxy(t, e.Addrs()[0]) // members count, and not addresses
	found = testlock.Check(t, open(t, append(e.Addrs()[:2], alias.Addr())))
	found.RequireOnly(t, "warning members")
	_, endpoints, _ := strings.Cut(found.Require(t, "members", warning, "2 of 3").Fix, ": ")
	testlock.Check(t, open(t, strings.Split(endpoints, ","))).RequireOnly(t)
	testlock.Check(t, open(t, append(e.Addrs()[1:], alias.Addr()))).RequireOnly(t)

	down := e.Follower()
	down.Kill()
	found = testlock.Check(t, open(t, e.Addrs()))
	found.RequireOnly(t, "warning members")
	found.Require(t, "members", warning, down.Addr())
}

func TestCheckFindsEndpointsOfTwoClusters(t *testing.T) {
	t.Parallel()
	found := testlock.Check(t, open(t, []string{testserver.SharedEtcd(t).Addr(), testserver.StartEtcd(t).Addr()}))
	found.RequireOnly(t, "unknown trial", "failure members")
	found.Require(t, "members", failure, "two holders")
}

// A job may be releasing its lock just then, and would find it deleted.
func TestCheckDoesNotRevokeTheLeaseOfTheLocker(t *testing.T) {
	t.Parallel()
	e, prefix := testserver.SharedEtcd(t), testserver.Prefix(t)
	l, c := openPatient(t, e, fencelock.Prefix(prefix), fencelock.TTL(10*time.Minute)), client(t, e.Addr())
	leaseOfAJob := func() int64 {
		defer release(t, acquire(t, l, "job"))
		return keys(t, c, etcd.QueuePrefix(prefix+"job"))[0].Lease
	}
	before := leaseOfAJob()
	testlock.Check(t, l).RequireOnly(t)
	require.Equal(t, before, leaseOfAJob())
}

// etcdctl carries out the commands of a fix through the API, as the program of that name would.
func etcdctl(t *testing.T, c *clientv3.Client, fix string) {
	t.Helper()
	commands := regexp.MustCompile("etcdctl ([^;`]*)").FindAllStringSubmatch(strings.ReplaceAll(fix, " --command-timeout=10m", ""), -1)
	require.NotEmpty(t, commands, fix)
	var status *clientv3.StatusResponse
	for _, command := range commands {
		var err error
		switch args := strings.Fields(command[1]); {
		case command[1] == "snapshot save backup.db":
			snapshot, openErr := c.Snapshot(long(t))
			require.NoError(t, openErr)
			_, err = io.Copy(io.Discard, snapshot)
			require.NoError(t, snapshot.Close())
		case command[1] == "endpoint status -w fields":
			status, err = c.Status(long(t), c.Endpoints()[0])
		case command[1] == "compact --physical REVISION":
			require.NotNil(t, status, "no earlier command shows the revision")
			_, err = c.Compact(long(t), status.Header.GetRevision(), clientv3.WithCompactPhysical())
		case command[1] == "defrag --cluster":
			_, err = c.Defragment(long(t), c.Endpoints()[0])
		case command[1] == "alarm list":
			_, err = c.AlarmList(long(t))
		case command[1] == "alarm disarm":
			_, err = c.AlarmDisarm(long(t), new(clientv3.AlarmMember))
		case len(args) == 6 && strings.HasPrefix(command[1], "role grant-permission --prefix ROLE readwrite "):
			key := strings.Trim(args[5], "'")
			_, err = c.RoleGrantPermission(long(t), testserver.EtcdUser, key, clientv3.GetPrefixRangeEnd(key), clientv3.PermissionType(clientv3.PermReadWrite))
		default:
			t.Fatalf("unknown command %q", command[0])
		}
		require.NoError(t, err, command[0])
	}
}

func TestTheFixForAServerThatFillsUpKeepsItsData(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	t.Parallel()
	const quota = 16 << 20
	e := testserver.StartEtcd(t, fmt.Sprint("--quota-backend-bytes=", quota), "--backend-batch-limit=1")
	l, c := open(t, one(e)), client(t, e.Addr())
	_, err := c.Put(long(t), "foreign", "kept")
	require.NoError(t, err)
	fill := func(bytes int) error {
		_, putErr := c.Put(long(t), "ballast", strings.Repeat("x", bytes))
		return putErr
	}
	for size := int64(0); size < quota*82/100; {
		require.NoError(t, fill(100<<10))
		status, statusErr := c.Status(long(t), e.Addr())
		require.NoError(t, statusErr)
		size = status.DbSize
	}
	found := testlock.Check(t, l)
	found.RequireOnly(t, "warning quota")
	stepsOf := func(f fencelock.Finding) string { return strings.Join(testserver.Steps(t, f.Fix), "") }
	etcdctl(t, c, stepsOf(found.Require(t, "quota", warning, "of 16.0 MiB", "history", "blocks")))
	testlock.Check(t, l).RequireOnly(t)

	for i := 0; fill(500<<10) == nil; i++ {
		require.Less(t, i, 100)
	}
	found = testlock.Check(t, l)
	found.RequireOnly(t, "unknown trial", "failure alarms")
	fix := stepsOf(found.Require(t, "alarms", failure, "NOSPACE", "history", "blocks"))
	etcdctl(t, c, fix)
	require.NoError(t, l.Close(long(t)))

	lasting := regexp.MustCompile(`--auto-compaction\S*=\w+`).FindString(fix)
	require.NotEmpty(t, lasting)
	e.RestartWith(lasting)
	testlock.Check(t, open(t, one(e))).RequireOnly(t)
	require.Equal(t, "kept", string(keys(t, c, "foreign")[0].Value))
}

func TestCheckFindsTheAlarmOfACorruptMember(t *testing.T) {
	t.Parallel()
	e := testserver.StartEtcd(t, "--quota-backend-bytes=-1") // and no quota is none to warn of
	c := client(t, e.Addr())
	_, err := pb.NewMaintenanceClient(c.ActiveConnection()).Alarm(long(t),
		&pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, Alarm: pb.AlarmType_CORRUPT})
	require.NoError(t, err)
	found := testlock.Check(t, open(t, one(e)))
	found.RequireOnly(t, "unknown trial", "failure alarms")
	found.Require(t, "alarms", failure, "CORRUPT")
}

func TestCheckWithTheRightsOfALocker(t *testing.T) {
	t.Parallel()
	e := testserver.StartEtcd(t, testserver.EtcdCheapPasswords)
	e.RequirePassword("fencelock/")
	testlock.Check(t, openAs(t, e)).RequireOnly(t)

	l := openAs(t, e, fencelock.Prefix("other#/"))
	found := testlock.Check(t, l)
	found.RequireOnly(t, "failure trial")
	etcdctl(t, loggedIn(t, e, "root"), found.Require(t, "trial", failure, "the check's own names are forbidden").Fix)
	testlock.Check(t, l).RequireOnly(t)

	found = testlock.Check(t, open(t, one(e), fencelock.TTL(10*time.Second))) // without a user
	require.Len(t, found, 1, "%q", found)
	found.Require(t, "trial", failure, "user name is empty")
}

func TestCheckFindsAVersionThatEndsRenewedLeases(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	t.Parallel()
	found := testlock.Check(t, open(t, one(testserver.StartOldEtcd(t))))
	found.RequireOnly(t, "warning version", "unknown quota")
	found.Require(t, "version", warning, "3.4.16")
}

// The server is real, but its version is replaced in the reply.
func TestCheckKnowsWhereTheFaultyVersionsEnd(t *testing.T) {
	e := testserver.SharedEtcd(t)
	for version, want := range map[string]fencelock.Level{
		"3.3.27": fencelock.LevelWarning, "3.4.30": fencelock.LevelWarning, "3.4.31": fencelock.LevelOK,
		"3.5.0-rc.1": fencelock.LevelWarning, "3.5.12": fencelock.LevelWarning, "3.5.13": fencelock.LevelOK,
		"3.6.0": fencelock.LevelOK, "3.10.0": fencelock.LevelOK, "4.0.0": fencelock.LevelOK, "": fencelock.LevelUnknown,
	} {
		l := tapped(t, e, answers(func(_, answer any) {
			if status, ok := answer.(*pb.StatusResponse); ok {
				status.Version = version
			}
		}))
		report, err := etcd.CheckSettings(l, long(t))
		require.NoError(t, err)
		require.Equal(t, want, testlock.Findings(report.Findings).Levels()["version"], version)
	}
}

func TestCheckObeysItsContextIfAnEndpointHangs(t *testing.T) {
	e := testserver.SharedEtcd(t)
	hung := testserver.NewProxy(t, e.Addr())
	hung.Freeze(testserver.Both)
	l, err := etcd.New(configured(t, clientv3.Config{Endpoints: []string{e.Addr(), hung.Addr()}}))
	require.NoError(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	_, err = l.Check(ctx)
	require.ErrorIs(t, err, context.DeadlineExceeded)
}
