package redlock

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

// checkFinds fails unless exactly the wanted findings, such as "warning failover", are not ok.
func checkFinds(t *testing.T, l *Locker, want ...string) testlock.Findings {
	t.Helper()
	findings := testlock.Check(t, l)
	findings.RequireOnly(t, want...)
	for _, f := range findings {
		require.NotContains(t, f.String(), "PASSWORD")
	}
	return findings
}

func startDurable(t *testing.T) ensemble {
	return ensemble{testserver.StartDurableRedis(t), testserver.StartDurableRedis(t), testserver.StartDurableRedis(t)}
}

// asDocumentedUser applies the ACL rule of docs/redlock.md and then more rules, and returns a Locker
// of that user.
func (e ensemble) asDocumentedUser(t *testing.T, more ...string) *Locker {
	var nodes []redis.UniversalClient
	for _, s := range e {
		s.Do(append(documentedUser(t), more...)...)
		c := redis.NewClient(&redis.Options{Addr: s.Addr(), Username: "locks", Password: "PASSWORD", ReadTimeout: patience})
		t.Cleanup(func() { _ = c.Close() })
		nodes = append(nodes, c)
	}
	return open(t, nodes)
}

func TestCheckPassesOnTheSetUpOfThePage(t *testing.T) {
	t.Parallel()
	e := startDurable(t)
	checkFinds(t, e.asDocumentedUser(t), "unknown persistence")
	var ids []string
	for _, f := range checkFinds(t, e.asDocumentedUser(t, "+config|get")) {
		ids = append(ids, f.ID)
	}
	require.Equal(t, []string{"trial", "members", "version", "eviction", "persistence", "failover", "timeouts"}, ids)
}

func TestCheckNamesTheNodeThatIsSetUpWronglyAndItsFixLasts(t *testing.T) {
	t.Parallel()
	e := ensemble{
		testserver.StartRedisInUse(t, "appendonly yes", "appendfsync always", "maxmemory 1gb", "maxmemory-policy volatile-lru"),
		testserver.StartRedisInUse(t),
		testserver.RedisPair(t, "--appendonly", "yes", "--appendfsync", "always").Primary,
	}
	nodes := clients(t, e.addrs()...)
	nodes[0] = redis.NewClient(&redis.Options{Addr: e[0].Addr(), ReadTimeout: -1})
	t.Cleanup(func() { _ = nodes[0].Close() })
	l := open(t, nodes)
	findings := checkFinds(t, l, "warning eviction", "warning timeouts", "warning persistence", "warning failover")
	for id, i := range map[string]int{"eviction": 0, "timeouts": 0, "persistence": 1, "failover": 2} {
		findings.Require(t, id, fencelock.LevelWarning, id+": "+l.driver.nodes[i].String()+": ")
	}
	// A node's counters have a TTL, so the volatile policies evict them, too.
	e[0].Follow(findings.Require(t, "eviction", fencelock.LevelWarning, "forgets locks and tokens").Fix)
	e[1].Follow(findings.Require(t, "persistence", fencelock.LevelWarning).Fix)
	checkFinds(t, dial(t, e.addrs()), "warning failover")
}

func TestCheckFindsNodesThatRefuseLocks(t *testing.T) {
	t.Parallel()
	e := startDurable(t)
	l := e.asDocumentedUser(t, "+config|get")
	for says, fault := range map[string]struct{ begin, end string }{
		"OOM":        {"CONFIG SET maxmemory 1", "CONFIG SET maxmemory 0"},
		"NOREPLICAS": {"CONFIG SET min-replicas-to-write 1", "CONFIG SET min-replicas-to-write 0"},
		"+set":       {"ACL SETUSER locks -set", "ACL SETUSER locks +set"},
	} {
		e[1].Do(strings.Fields(fault.begin)...)
		checkFinds(t, l, "warning members").Require(t, "members", fencelock.LevelWarning, e[1].Addr(), says)
		e[2].Do(strings.Fields(fault.begin)...)
		findings := testlock.Check(t, l)
		findings.Require(t, "trial", fencelock.LevelFailure, e[1].Addr(), says)
		require.NotContains(t, findings.Levels(), "members")
		e[1].Do(strings.Fields(fault.end)...)
		e[2].Do(strings.Fields(fault.end)...)
	}
}

// The trial needs only a majority, so it would not notice.
func TestCheckFindsANodeThatForbidsAnyCommandOfOurScripts(t *testing.T) {
	t.Parallel()
	e := startDurable(t)
	l := e.asDocumentedUser(t, "+config|get")
	commands := []string{"EVAL", "EVALSHA"}
	for _, m := range regexp.MustCompile(`redis\.call\('(\w+)'`).FindAllStringSubmatch(acquireLua+renewText+keepLua+releaseLua+statusText, -1) {
		commands = append(commands, m[1])
	}
	slices.Sort(commands)
	for _, command := range slices.Compact(commands) {
		e[1].Do("ACL", "SETUSER", "locks", "-"+command)
		report, err := l.driver.survey(within(t, time.Minute))
		require.NoError(t, err)
		testlock.Findings(report.Findings).Require(t, "members", fencelock.LevelWarning, "+"+strings.ToLower(command))
		e[1].Do("ACL", "SETUSER", "locks", "+"+command)
	}
	for _, key := range e[1].Do("KEYS", "*").([]any) {
		require.True(t, strings.HasPrefix(key.(string), "fencelock/fencelock-check/"), key)
		require.NotEqual(t, int64(-1), e[1].Do("PTTL", key.(string)))
	}
}

func TestTheFixForAMissingPrivilegeLasts(t *testing.T) {
	t.Parallel()
	e := ensemble{testserver.StartRedisInUse(t, "appendonly yes", "appendfsync always"), testserver.StartDurableRedis(t), testserver.StartDurableRedis(t)}
	l := e.asDocumentedUser(t, "+config|get")
	e[0].Do("ACL", "SETUSER", "locks", "-@write", "-time")
	e[0].Follow(checkFinds(t, l, "warning members").Require(t, "members", fencelock.LevelWarning).Fix)
	checkFinds(t, l)
}

func TestCheckGivesOneFindingForAWrongPassword(t *testing.T) {
	t.Parallel()
	e := startDurable(t)
	e[0].Do("CONFIG", "SET", "requirepass", "other")
	checkFinds(t, dial(t, e.addrs()), "warning members").Require(t, "members", fencelock.LevelWarning, e[0].Addr(), "NOAUTH")
	e[1].Do("CONFIG", "SET", "requirepass", "other")
	e[2].Do("CONFIG", "SET", "requirepass", "other")
	require.Len(t, checkFinds(t, dial(t, e.addrs()), "failure trial"), 1)
}

func TestCheckWritesNothingOnAReplica(t *testing.T) {
	t.Parallel()
	pair := testserver.RedisPair(t, "--replica-read-only", "no")
	e := ensemble{testserver.StartDurableRedis(t), testserver.StartDurableRedis(t), pair.Replica}
	checkFinds(t, e.asDocumentedUser(t, "+config|get"), "unknown trial", "failure failover")
	findings := testlock.Check(t, e.asDocumentedUser(t, "-info"))
	findings.Require(t, "failover", fencelock.LevelFailure)
	require.NotEqual(t, fencelock.LevelOK, findings.Levels()["members"])
	require.Zero(t, pair.Replica.Calls("set", "hset"))
}

func TestCheckFindsThatWaitersAreNotWoken(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	t.Parallel()
	var e ensemble
	for range 3 {
		e = append(e, testserver.StartRedisInUse(t, "appendonly yes", "appendfsync always"))
	}
	l := e.asDocumentedUser(t, "+config|get", "resetchannels")
	fix := checkFinds(t, l, "warning wake-up").Require(t, "wake-up", fencelock.LevelWarning).Fix
	for _, s := range e {
		s.Follow(fix)
	}
	checkFinds(t, l)
}

func TestCheckNeedsAMajority(t *testing.T) {
	t.Parallel()
	e := startDurable(t)
	l := dial(t, e.addrs())
	e[0].Kill()
	findings := checkFinds(t, l, "warning members")
	findings.Require(t, "members", fencelock.LevelWarning, e[0].Addr(), "cannot be reached")
	require.NotContains(t, findings.Require(t, "version", fencelock.LevelOK).Message, "all 3")

	e[1].Do("CONFIG", "SET", "maxmemory", "1") // locks would work if the other node were back
	_, err := l.Check(within(t, time.Minute))
	require.ErrorContains(t, err, "1 of 3 nodes answered")
	e[1].Kill()
	_, err = l.Check(within(t, time.Minute))
	require.ErrorContains(t, err, "1 of 3 nodes answered")
	require.NoError(t, l.Close(within(t, generous)), "the trial's releases are not repeated until its TTL is over")
}

// New cannot recognise a server under two addresses while it is down, or if it refuses INFO.
func TestCheckFindsANodeThatIsGivenTwice(t *testing.T) {
	t.Parallel()
	twice, other := testserver.StartDurableRedis(t), testserver.StartDurableRedis(t)
	addrs := []string{twice.Addr(), other.Addr(), testserver.NewProxy(t, twice.Addr()).Addr()}
	twice.Kill()
	l := dial(t, addrs)
	twice.Restart()
	same := l.driver.nodes[0].String() + " and " + l.driver.nodes[2].String() + " are the same server"
	checkFinds(t, l, "unknown trial", "failure members").Require(t, "members", fencelock.LevelFailure, same)

	twice.Do("ACL", "SETUSER", "default", "-info")
	testlock.Check(t, l).Require(t, "members", fencelock.LevelFailure, same)

	nodes := clients(t, addrs...)
	nodes[2] = redis.NewClient(&redis.Options{Addr: addrs[2], DB: 1, ReadTimeout: patience})
	t.Cleanup(func() { _ = nodes[2].Close() })
	testlock.Check(t, open(t, nodes)).Require(t, "members", fencelock.LevelUnknown)
}

func TestCheckDoesNotBlameTheLocksForNodesThatStall(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	t.Parallel()
	var addrs []string
	var lost []*testserver.Trap
	for _, s := range startDurable(t) {
		p := testserver.NewRedisProxy(t, s.Addr())
		addrs = append(addrs, p.Addr())
		lost = append(lost, p.DropReply(func(request []string) bool { return slices.Contains(request, "fencelock/fencelock-check/0") }))
	}
	checkFinds(t, open(t, defaultClients(t, addrs...), NodeTimeout(defaultTimeout)))
	for _, trap := range lost {
		trap.Wait()
	}
}

// The trial decides whether locks work on it.
func TestCheckWarnsOfRedis6(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	dir := t.TempDir()
	require.NoError(t, os.Symlink(testserver.Binary(t, "run scripts/conda redis-server-6", "redis-server-6"), filepath.Join(dir, "redis-server")))
	t.Setenv("PATH", dir+string(os.PathListSeparator)+os.Getenv("PATH"))
	checkFinds(t, dial(t, startDurable(t).addrs()), "warning version")
}
