package redis_test

import (
	"context"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/redis"
)

const (
	verified = fencelock.LevelOK
	unknown  = fencelock.LevelUnknown
	warning  = fencelock.LevelWarning
	failure  = fencelock.LevelFailure
)

// checkFinds fails unless exactly the wanted findings, such as "warning failover", are not ok.
func checkFinds(t *testing.T, client redis.Client, want ...string) testlock.Findings {
	t.Helper()
	findings := testlock.Check(t, open(t, client))
	findings.RequireOnly(t, want...)
	return findings
}

// asUser applies the ACL rule of docs/redis.md and then more rules, and returns a client of that user.
func asUser(t *testing.T, s *testserver.Redis, more ...string) *goredis.Client {
	t.Helper()
	page, err := os.ReadFile("../docs/redis.md")
	require.NoError(t, err)
	rule := regexp.MustCompile("(?s)(ACL SETUSER app .*?)```").FindSubmatch(page)
	require.NotNil(t, rule)
	s.Do(append(strings.Fields(string(rule[1])), more...)...)
	return dial(t, s.Addr(), func(o *goredis.Options) { o.Username, o.Password = "app", "password" })
}

func TestCheckPassesOnTheSetUpOfThePage(t *testing.T) {
	t.Parallel()
	s := testserver.StartDurableRedis(t, "--maxmemory", "1gb")
	for _, protocol := range []int{2, 3} {
		findings := checkFinds(t, dial(t, s.Addr(), func(o *goredis.Options) { o.Protocol = protocol }))
		for _, id := range []string{"trial", "version", "eviction", "persistence", "failover", "timeouts"} {
			findings.Require(t, id, verified)
		}
	}
	checkFinds(t, asUser(t, s), "unknown persistence")
	checkFinds(t, asUser(t, s, "+config|get"))
	s.Do("CONFIG", "SET", "maxmemory", "0", "maxmemory-policy", "allkeys-lru")
	checkFinds(t, dial(t, s.Addr())).Require(t, "eviction", verified, "maxmemory is 0")
}

// INFO says that the append-only file is on as soon as its first rewrite begins, and also if that fails.
func TestCheckDoesNotTrustAnAppendOnlyFileThatIsNotWrittenYet(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedisInUse(t, "appendfsync always")
	s.Do("CONFIG", "SET", "rdb-key-save-delay", "1000000")
	s.Do("CONFIG", "SET", "appendonly", "yes")
	checkFinds(t, dial(t, s.Addr()), "unknown persistence")

	s.Do("CONFIG", "SET", "appendonly", "no") // ends the rewrite
	files := filepath.Join(s.Dir(), "appendonlydir")
	require.NoError(t, os.RemoveAll(files))
	require.NoError(t, os.WriteFile(files, nil, 0o600))
	s.Do("BGSAVE") // so that the rewrite is only scheduled, and CONFIG SET succeeds
	s.Do("CONFIG", "SET", "appendonly", "yes")
	s.Do("CONFIG", "SET", "rdb-key-save-delay", "0")
	s.Do("FLUSHALL") // ends the snapshot
	eventually(t, func() bool { return s.Info("persistence")["aof_last_bgrewrite_status"] == "err" }, "the rewrite fails")
	checkFinds(t, dial(t, s.Addr()), "warning persistence").Require(t, "persistence", warning, "has failed")
}

func TestCheckSaysWhatTheServerHides(t *testing.T) {
	t.Parallel()
	s := testserver.StartDurableRedis(t)
	checkFinds(t, asUser(t, s, "+config|get", "-pubsub"), "unknown failover")
	checkFinds(t, asUser(t, s, "+config|get", "-info"), "unknown version", "unknown failover", "unknown persistence")
	checkFinds(t, asUser(t, s, "-config", "-info"), "unknown version", "unknown failover", "unknown persistence", "unknown eviction")
}

func TestCheckGivesOneFindingIfItCannotLogIn(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	s.Do("ACL", "SETUSER", "app", "on", ">right", "~*", "&*", "+@all")
	s.Do("CONFIG", "SET", "requirepass", "right")
	for says, set := range map[string]func(*goredis.Options){
		"NOAUTH":    func(*goredis.Options) {},
		"WRONGPASS": func(o *goredis.Options) { o.Username, o.Password = "app", "zqzq" },
		"DB index":  func(o *goredis.Options) { o.Password, o.DB = "right", 99 },
	} {
		findings := checkFinds(t, dial(t, s.Addr(), set), "failure trial")
		require.Len(t, findings, 1)
		require.NotContains(t, findings.Require(t, "trial", failure, says).String(), "zqzq")
	}
}

func TestCheckFindsReplicasAndWritesNothingOnThem(t *testing.T) {
	t.Parallel()
	pair := testserver.RedisPair(t, "--appendonly", "yes", "--appendfsync", "always")
	clients := []*goredis.Client{dial(t, pair.Replica.Addr()), asUser(t, pair.Replica, "-info")}
	for _, readOnly := range []string{"yes", "no"} {
		pair.Replica.Do("CONFIG", "SET", "replica-read-only", readOnly)
		for _, client := range clients {
			checkFinds(t, client, "unknown trial", "failure failover")
		}
	}
	require.Zero(t, pair.Replica.Calls("eval", "evalsha"))
	require.Equal(t, int64(0), pair.Replica.Do("DBSIZE"))

	primary := dial(t, pair.Primary.Addr())
	checkFinds(t, primary, "warning failover").Require(t, "failover", warning, "MinReplicas")
	pair.Replica.Kill()
	eventually(t, func() bool { return pair.Primary.Info("replication")["connected_slaves"] == "0" }, "the replica is gone")
	checkFinds(t, primary, "unknown failover")
}

func TestCheckFindsWrongTimeouts(t *testing.T) {
	t.Parallel()
	s := testserver.StartDurableRedis(t)
	for says, read := range map[string]time.Duration{"no ReadTimeout": -1, "only for 5m0s": 2 * time.Minute} {
		client := dial(t, s.Addr(), func(o *goredis.Options) { o.ReadTimeout = read })
		checkFinds(t, client, "warning timeouts").Require(t, "timeouts", warning, says)
	}
	checkFinds(t, dial(t, s.Addr(), func(o *goredis.Options) { o.ReadTimeout, o.MaxRetries = 2*time.Minute, -1 }))
	checkFinds(t, struct{ redis.Client }{dial(t, s.Addr())}, "unknown timeouts")
	// A real timeout of 10 ms would end the check on a busy machine.
	hasty := otherOptions{dial(t, s.Addr()), &goredis.Options{ReadTimeout: 10 * time.Millisecond}}
	checkFinds(t, hasty, "warning timeouts").Require(t, "timeouts", warning, "ReadTimeout is 10ms")
}

// otherOptions is a client that reports other options than it has.
type otherOptions struct {
	redis.Client
	options *goredis.Options
}

func (o otherOptions) Options() *goredis.Options { return o.options }

func TestCheckLooksAtEachMaster(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	t.Parallel()
	c := testserver.RedisCluster(t, "--appendonly", "yes", "--appendfsync", "always")
	client := dialCluster(t, c)
	checkFinds(t, client).Require(t, "persistence", verified, "all 3 servers: ")

	c.Nodes[1].Do("CONFIG", "SET", "appendfsync", "no")
	checkFinds(t, client, "warning persistence").Require(t, "persistence", warning, c.Nodes[1].Addr()+": appendfsync is no")
	c.Nodes[1].Do("CONFIG", "SET", "appendfsync", "always")

	for _, n := range c.Nodes {
		checkFinds(t, dial(t, n.Addr()), "unknown trial", "failure cluster")
		for says, fault := range map[string]struct{ begin, end string }{
			"OOM":        {"CONFIG SET maxmemory 1", "CONFIG SET maxmemory 0"},
			"NOREPLICAS": {"CONFIG SET min-replicas-to-write 1", "CONFIG SET min-replicas-to-write 0"},
			"+set":       {"ACL SETUSER default -set", "ACL SETUSER default +set"},
			"HSET":       {"ACL SETUSER default -hset", "ACL SETUSER default +hset"},
		} {
			n.Do(strings.Fields(fault.begin)...)
			checkFinds(t, client, "failure trial").Require(t, "trial", failure, n.Addr()+": ", says)
			n.Do(strings.Fields(fault.end)...)
		}
	}
	checkFinds(t, struct{ redis.Client }{client}, "unknown timeouts", "unknown cluster")

	// With a hash tag in the prefix, only one master can get locks.
	full := c.Node("{a}")
	full.Do("CONFIG", "SET", "maxmemory", "1")
	require.NotEqual(t, full, c.Node("{b}"))
	testlock.Check(t, open(t, client, fencelock.Prefix("{a}"))).RequireOnly(t, "failure trial")
	testlock.Check(t, open(t, client, fencelock.Prefix("{b}"))).RequireOnly(t)
	full.Do("CONFIG", "SET", "maxmemory", "0")

	c.AddReplica(c.Nodes[0]).Kill()
	eventually(t, func() bool { return c.Nodes[0].Info("replication")["connected_slaves"] == "0" }, "the replica is gone")
	checkFinds(t, client, "warning failover")

	c.Nodes[2].Kill()
	_, err := open(t, client).Check(long(t))
	require.ErrorContains(t, err, c.Nodes[2].Addr())
}

func TestCheckWarnsBehindSentinelAlsoIfNoReplicaIsConnected(t *testing.T) {
	t.Parallel()
	s := testserver.StartDurableRedis(t)
	o := goredis.FailoverOptions{MasterName: "main", SentinelAddrs: []string{testserver.RedisSentinel(t, s)}, ReadTimeout: patience}
	forCluster := o
	for _, client := range []goredis.UniversalClient{goredis.NewFailoverClient(&o), goredis.NewFailoverClusterClient(&forCluster)} {
		t.Cleanup(func() { _ = client.Close() })
		checkFinds(t, client, "warning failover").Require(t, "failover", warning, "Sentinel")
	}
	checkFinds(t, asUser(t, s, "+config|get"), "warning failover")
}

// inTrial matches the requests about the lock that the contenders of the trial pass around.
func inTrial(request []string) bool {
	return slices.ContainsFunc(request, func(word string) bool { return strings.HasSuffix(word, "/trial") })
}

func TestCheckRepeatsATrialWhoseConnectionWasCut(t *testing.T) {
	t.Parallel()
	p := testserver.NewRedisProxy(t, testserver.StartDurableRedis(t).Addr())
	cut := p.CutReply(inTrial)
	checkFinds(t, dial(t, p.Addr(), func(o *goredis.Options) { o.MaxRetries = -1 }))
	cut.Wait()
}

func TestCheckDoesNotBlameTheLocksForAPoolThatIsBusy(t *testing.T) {
	t.Parallel()
	s := testserver.StartDurableRedis(t)
	busy := dial(t, s.Addr(), func(o *goredis.Options) { o.PoolSize, o.PoolTimeout, o.MaxRetries = 1, time.Millisecond, -1 })
	taken := busy.Conn()
	defer func() { _ = taken.Close() }()
	require.NoError(t, taken.Ping(long(t)).Err())

	checkFinds(t, &onceBusy{Client: dial(t, s.Addr()), busy: busy})
	require.EqualValues(t, 1, busy.PoolStats().Timeouts)
}

// onceBusy sends the trial's first request through a client whose pool has no free connection.
type onceBusy struct {
	*goredis.Client
	busy *goredis.Client
	sent atomic.Bool
}

func (c *onceBusy) Process(ctx context.Context, cmd goredis.Cmder) error {
	if strings.Contains(cmd.String(), "fencelock-check/0") && !c.sent.Swap(true) {
		return c.busy.Process(ctx, cmd)
	}
	return c.Client.Process(ctx, cmd)
}

func TestCheckDoesNotBlameTheLocksForAServerThatStalls(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	t.Parallel()
	for _, stall := range []time.Duration{5 * time.Second, 12 * time.Second, 20 * time.Second} {
		t.Run(stall.String(), func(t *testing.T) {
			t.Parallel()
			s := testserver.StartDurableRedis(t)
			p := testserver.NewRedisProxy(t, s.Addr())
			l, held, resumed := open(t, dial(t, p.Addr(), defaultTimeouts)), p.Hold(inTrial), make(chan struct{})
			go func() {
				defer close(resumed)
				<-held.Caught()
				s.Pause()
				held.Release()
				time.Sleep(stall)
				s.Resume()
			}()
			findings, err := l.Check(t.Context())
			held.Wait()
			<-resumed
			testlock.Findings(findings).RequireOnly(t)
			require.Equal(t, err == nil, testlock.Findings(findings).Levels()["trial"] == verified, "%v", err)
		})
	}
}

func TestCheckRefusesRedis6(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	dir := t.TempDir()
	require.NoError(t, os.Symlink(testserver.Binary(t, "run scripts/conda redis-server-6", "redis-server-6"), filepath.Join(dir, "redis-server")))
	t.Setenv("PATH", dir+string(os.PathListSeparator)+os.Getenv("PATH"))
	checkFinds(t, dial(t, testserver.StartDurableRedis(t).Addr()), "unknown trial", "failure version").Require(t, "version", failure, "Redis 6.")
}
