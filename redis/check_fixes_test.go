package redis_test

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

var durableLines = []string{"appendonly yes", "appendfsync always"}

func TestTheFixForASettingKeepsTheDataAndLasts(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		lines    []string
		id, says string
	}{
		"a default Redis":  {nil, "persistence", "appendonly is off"},
		"all three wrong":  {[]string{"appendfsync no", "no-appendfsync-on-rewrite yes"}, "persistence", "appendonly is off"},
		"everysec":         {[]string{"appendonly yes"}, "persistence", "appendfsync is everysec"},
		"during a rewrite": {append(durableLines, "no-appendfsync-on-rewrite yes"), "persistence", "no-appendfsync-on-rewrite is on"},
		"allkeys":          {append(durableLines, "maxmemory 1gb", "maxmemory-policy allkeys-lru"), "eviction", "forgets locks and what the fence"},
		"volatile":         {append(durableLines, "maxmemory 1gb", "maxmemory-policy volatile-ttl"), "eviction", "forgets locks;"},
	} {
		t.Run(name, func(t *testing.T) {
			if testing.Short() && name != "a default Redis" && name != "allkeys" {
				t.Skip("long: make test-long runs it")
			}
			t.Parallel()
			s := testserver.StartRedisInUse(t, c.lines...)
			s.Follow(checkFinds(t, dial(t, s.Addr()), "warning "+c.id).Require(t, c.id, warning, c.says, "client").Fix)
			checkFinds(t, dial(t, s.Addr()))
		})
	}
}

func TestTheStepsOfThePageKeepTheDataAndTheFence(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedisInUse(t)
	fence := newFence(t, dial(t, s.Addr()))
	require.NoError(t, fence.Set(long(t), "n", 2, "data", "new"))
	fix := checkFinds(t, dial(t, s.Addr()), "warning persistence").Require(t, "persistence", warning).Fix
	require.Regexp(t, `^turn on the append-only file.*do not just edit redis\.conf.*#persistence$`, fix)
	s.Follow(fix)
	require.ErrorIs(t, fence.Set(long(t), "n", 1, "data", "old"), fencelock.ErrStale)
	checkFinds(t, dial(t, s.Addr()))
}

// twins are a primary and a replica that share their start-up settings.
type twins struct {
	testserver.Pair
	t *testing.T
}

func (p *twins) replicate() {
	host, port, err := net.SplitHostPort(p.Primary.Addr())
	require.NoError(p.t, err)
	p.Replica.Do("REPLICAOF", host, port)
	p.WaitSynced()
}

// follow applies a step to the replica only if the step says so.
func (p *twins) follow(steps []string) {
	for _, step := range steps {
		p.Primary.Apply(step)
		if strings.Contains(step, "**every**") || strings.Contains(step, "**each**") || strings.Contains(step, "its replicas") {
			p.Replica.Apply(step)
		}
	}
}

// failOverAndRestart adds a key, and requires that each server finds all keys on its own disk.
func (p *twins) failOverAndRestart() {
	keys := func(s *testserver.Redis) int { return len(s.Do("KEYS", "foreign:*").([]any)) }
	want := keys(p.Primary) + 1
	p.Primary.Do("SET", fmt.Sprint("foreign:", want), "new")
	p.Primary.FailOver(p.Replica)
	p.Primary, p.Replica = p.Replica, p.Primary
	for _, s := range []*testserver.Redis{p.Replica, p.Primary} {
		s.Do("CONFIG", "SET", "rdb-key-save-delay", "0")
		s.Do("SAVE") // as in an orderly shutdown
		s.Restart()
		require.Equal(p.t, want, keys(s))
	}
}

func TestTheStepsForPersistenceSurviveAFailoverAndARestartAfterEach(t *testing.T) {
	t.Parallel()
	steps := testserver.Steps(t, "docs/redis.md#persistence")
	for done := 1; done <= len(steps); done++ {
		t.Run(fmt.Sprint("after step ", done), func(t *testing.T) {
			if testing.Short() && done < len(steps) {
				t.Skip("long: make test-long runs it")
			}
			t.Parallel()
			first := testserver.StartRedisInUse(t, "repl-diskless-sync-delay 0")
			p := twins{testserver.Pair{Primary: first, Replica: first.StartTwin()}, t}
			p.replicate()
			p.follow(steps[:done])
			p.failOverAndRestart()
			if done < len(steps) { // the page says to begin again
				p.replicate()
				p.follow(steps)
				p.failOverAndRestart()
			}
			for _, s := range []*testserver.Redis{p.Primary, p.Replica} {
				testlock.Check(t, open(t, dial(t, s.Addr()))).Require(t, "persistence", verified)
			}
		})
	}
}

func TestTheFixForEvictionHoldsAfterAFailover(t *testing.T) {
	t.Parallel()
	first := testserver.StartRedisInUse(t, "repl-diskless-sync-delay 0", "maxmemory 1gb", "maxmemory-policy allkeys-lru")
	p := twins{testserver.Pair{Primary: first, Replica: first.StartTwin()}, t}
	p.replicate()
	p.follow([]string{testlock.Check(t, open(t, dial(t, first.Addr()))).Require(t, "eviction", warning).Fix})
	p.Primary.FailOver(p.Replica)
	testlock.Check(t, open(t, dial(t, p.Replica.Addr()))).Require(t, "eviction", verified)
}

func TestTheFixForAFullServerKeepsTheDataAndLasts(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedisInUse(t, durableLines...)
	s.Do("SETRANGE", "large", "4000000", "x")
	s.Apply("`CONFIG SET maxmemory 2mb` and `maxmemory 2mb`")
	s.Follow(checkFinds(t, dial(t, s.Addr()), "failure trial").Require(t, "trial", failure, "OOM").Fix)
	checkFinds(t, dial(t, s.Addr()))
}

// Redis does not repeat a failed rewrite by itself until the file has grown.
func TestTheFixForAFailedRewriteKeepsTheDataAndLasts(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedisInUse(t, durableLines...)
	obstacle := filepath.Join(s.Dir(), "appendonlydir", "temp-appendonly.aof.manifest")
	require.NoError(t, os.Mkdir(obstacle, 0o700))
	require.Error(t, dial(t, s.Addr()).BgRewriteAOF(long(t)).Err())
	f := checkFinds(t, dial(t, s.Addr()), "warning persistence").Require(t, "persistence", warning, "has failed")
	require.NoError(t, os.Remove(obstacle))
	s.Follow(f.Fix)
	checkFinds(t, dial(t, s.Addr()))
}

// If the first rewrite cannot even start, CONFIG SET fails and leaves the file off.
func TestTheStepsForAFailedRewriteLeadBackToTurningTheFileOn(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedisInUse(t)
	obstacle := filepath.Join(s.Dir(), "appendonlydir")
	require.NoError(t, os.WriteFile(obstacle, nil, 0o600))
	require.Error(t, dial(t, s.Addr()).ConfigSet(long(t), "appendonly", "yes").Err())
	require.NoError(t, os.Remove(obstacle))

	repair := strings.Join(testserver.Steps(t, "docs/redis.md#a-failed-rewrite"), "")
	_, rest, _ := strings.Cut(repair, "go on with ")
	var next int
	_, err := fmt.Sscanf(rest, "step %d", &next)
	require.NoError(t, err)
	s.Follow(repair + strings.Join(testserver.Steps(t, "docs/redis.md#persistence")[next-1:], ""))
	checkFinds(t, dial(t, s.Addr()))
}

func TestTheFixForAMissingPrivilegeLastsAndOpensNoForeignKey(t *testing.T) {
	t.Parallel()
	const prefix = "my app*/" // an ACL cannot contain the space, and must not take the star for a pattern
	for rules, want := range map[string][]string{
		"-time":                          {"failure trial"},
		"-set":                           {"failure trial"},
		"-@write -@scripting":            {"failure trial"},
		"resetkeys %R~foreign:*":         {"failure trial"},
		"-info":                          {"unknown version", "unknown failover", "unknown persistence"},
		"resetchannels -@pubsub +pubsub": {"warning wake-up"},
	} {
		t.Run(rules, func(t *testing.T) {
			if testing.Short() && rules != "-set" {
				t.Skip("long: make test-long runs it")
			}
			t.Parallel()
			lines := slices.Clone(durableLines)
			if rules == "-time" {
				users := filepath.Join(t.TempDir(), "users.acl")
				require.NoError(t, os.WriteFile(users, nil, 0o600))
				lines = append(lines, "aclfile "+strconv.Quote(users))
			} else {
				lines = append(lines, "user app off") // a second line for the user would keep Redis from starting
			}
			s := testserver.StartRedisInUse(t, lines...)
			s.Do(strings.Fields("ACL SETUSER app on >zqzq ~* &* +@all " + rules)...)
			client := func() *goredis.Client {
				return dial(t, s.Addr(), func(o *goredis.Options) { o.Username, o.Password = "app", "zqzq" })
			}
			mayWrite := func() bool { return client().Set(long(t), "my application/data", "x", 0).Err() == nil }
			before := mayWrite()

			findings := testlock.Check(t, open(t, client(), fencelock.Prefix(prefix)))
			findings.RequireOnly(t, want...)
			level, id, _ := strings.Cut(want[0], " ")
			s.Follow(findings.Require(t, id, fencelock.Level(level)).Fix)
			testlock.Check(t, open(t, client(), fencelock.Prefix(prefix))).RequireOnly(t)
			require.Equal(t, before, mayWrite())
		})
	}
}
