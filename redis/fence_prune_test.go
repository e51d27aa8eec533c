package redis_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/elect"
	"github.com/fencelock/fencelock/internal/testserver"
	"github.com/fencelock/fencelock/redis"
)

var prunable = redis.Prunable()

func tooOld(t testing.TB, err error) {
	t.Helper()
	require.ErrorContains(t, err, "too old")
	require.NotErrorIs(t, err, fencelock.ErrStale)
}

// tokenAt returns the token of a grant that is d ahead of the server's clock.
func tokenAt(t testing.TB, s *testserver.Redis, d time.Duration) fencelock.Token {
	t.Helper()
	return fencelock.Token(serverMicros(t, s) + d.Microseconds())
}

func prunes(t testing.TB, f *redis.Fence, want int) {
	t.Helper()
	n, err := f.Prune(long(t), time.Hour)
	require.NoError(t, err)
	require.EqualValues(t, want, n, "deleted records")
}

func TestEveryCallRefusesAFormerHolderAfterPrune(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	f, ctx, last := newFence(t, dial(t, s.Addr()), prunable), long(t), tokenAt(t, s, 0)
	require.NoError(t, f.Strict().Set(ctx, "n", last, "data", "right"))
	stepClock(t, s, 2*time.Hour)
	prunes(t, f, 1)
	stepBack(t, s, 365*day)

	names := []string{"a", "n"}
	for _, fence := range []*redis.Fence{f, f.Strict()} {
		for _, old := range []fencelock.Token{1, last - 1, last} {
			tooOld(t, fence.Admit(ctx, "n", old))
			for _, key := range []string{"data", "n"} { // a key that equals a name has its own scripts
				tooOld(t, fence.Get(ctx, "n", old, key).Err())
				tooOld(t, fence.Set(ctx, "n", old, key, "late"))
				tokens := []fencelock.Token{last + 9, old}
				_, err := fence.GetAll(ctx, names, tokens, key)
				tooOld(t, err)
				_, err = fence.DoAll(ctx, names, tokens, `return redis.call('DEL', KEYS[1])`, []string{key})
				tooOld(t, err)
				require.ErrorContains(t, err, `fence "n"`)
			}
		}
	}
	require.Empty(t, s.Do("KEYS", "*:fence:fencelock"), "a refused call admits no token")
	require.Equal(t, int64(-1), s.Do("PTTL", floors(s)[0]))
	got, err := f.Do(ctx, "n", last+1, `return {redis.call('GET', KEYS[1]), #KEYS, #ARGV}`, []string{"data"}, "x")
	require.NoError(t, err)
	require.Equal(t, []any{"right", int64(1), int64(1)}, got, "the script gets only its own arguments")
}

func TestPruneKeepsTheRecordsThatAreStillNeeded(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	client, ctx, old := dial(t, s.Addr()), long(t), tokenAt(t, s, 0)
	f, without := newFence(t, client, prunable), newFence(t, client)
	nested := newFence(t, client, prunable, fencelock.Prefix("fencelock/{a}"))
	for _, name := range []string{"{a}read", "{a}written", "{a}rolled back"} {
		require.NoError(t, f.Admit(ctx, name, old))
	}
	require.NoError(t, f.Admit(ctx, "{a}unused", old+5))
	require.NoError(t, f.Admit(ctx, "{a}ahead", tokenAt(t, s, day)))
	require.NoError(t, f.Admit(ctx, "{a}no time", math.MaxInt64))
	require.NoError(t, without.Admit(ctx, "{a}rolled back", old+1))
	require.NoError(t, without.Admit(ctx, "{a}of another service", 7))
	require.NoError(t, nested.Admit(ctx, "{a}of another prefix", old))
	require.Equal(t, int64(-1), s.Do("PTTL", "fencelock/{a}{a}read:fence:fencelock"), "no volatile policy evicts it")

	for _, deleted := range []int{0, 1, 0} {
		stepClock(t, s, 40*time.Minute)
		prunes(t, f, deleted)
		require.NoError(t, f.Admit(ctx, "{a}read", old))
		require.NoError(t, f.Set(ctx, "{a}written", old, "data", "x"))
	}
	require.NoError(t, without.Admit(ctx, "{a}new", 1), "a fence without the option has no floor")
	_, err := without.Prune(ctx, time.Hour)
	require.ErrorContains(t, err, "Prunable")

	require.NoError(t, f.Admit(ctx, "{a}rolled back", old+6))
	require.NoError(t, f.Admit(ctx, "{a}of another service", old+6))
	stepClock(t, s, 2*day)
	prunes(t, f, 5)
	prunes(t, nested, 1)
}

// The test keeps every record itself. The clock jumps both ways, and the ages differ.
func TestAPrunedFenceAdmitsNothingThatACompleteOneRefuses(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	client, ctx, random := dial(t, s.Addr()), bulk(t), rand.New(rand.NewPCG(1, 2))
	f := newFence(t, client, prunable)
	claimed, written := map[string]fencelock.Token{}, map[string]fencelock.Token{}
	var greatest fencelock.Token
	var deleted int64
	for step := range rounds(2000, 50_000) {
		name := fmt.Sprintf("{%d}%d", random.IntN(2), random.IntN(4))
		token := max(1, claimed[name]+fencelock.Token(random.IntN(3)-1))
		if random.IntN(3) == 0 {
			token = tokenAt(t, s, time.Duration(random.IntN(5)-3)*time.Hour)
		}
		var err error
		switch random.IntN(6) {
		case 0:
			s.StepClock(time.Duration(random.IntN(10)-4) * time.Hour)
			continue
		case 1:
			n, failure := f.Prune(ctx, time.Duration(1+random.IntN(3))*time.Hour)
			require.NoError(t, failure)
			deleted += n
			continue
		case 2, 3:
			err = f.Admit(ctx, name, token)
		default:
			if err = f.Strict().Set(ctx, name, token, "data", step); err == nil {
				require.Greater(t, token, written[name], "step %d", step)
				written[name] = token
			}
		}
		if err != nil {
			if !errors.Is(err, fencelock.ErrStale) {
				tooOld(t, err)
			}
			require.LessOrEqual(t, token, greatest, "step %d", step)
			continue
		}
		require.GreaterOrEqual(t, token, claimed[name], "step %d", step)
		claimed[name], greatest = token, max(greatest, token)
	}
	t.Logf("%d records were deleted", deleted)
	require.Greater(t, deleted, int64(50))
}

// After a StaleError, this leader would be elected again and again, and never write.
func TestALeaderLearnsThatItsTokenIsTooOld(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	f, terms := newFence(t, dial(t, s.Addr()), prunable), 0
	election := elect.New(open(t, dial(t, s.Addr()), fencelock.TTL(day)), "leader")
	tooOld(t, election.Run(long(t), func(ctx context.Context, token fencelock.Token) error {
		terms++
		require.Equal(t, 1, terms)
		require.NoError(t, f.Admit(ctx, "leader", token))
		stepClock(t, s, 2*time.Hour)
		prunes(t, f, 1)
		return f.Set(ctx, "leader", token, "report", "x")
	}))
}

func TestARecordThatOthersCreateAgainDoesNotHideTheFloor(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	client, ctx := dial(t, s.Addr()), long(t)
	f, names := newFence(t, client, prunable).Strict(), []string{"migrated", "shared"}
	s.Do("HSET", oldFenceOf("migrated"), "claimed", "5", "written", "5")
	for _, name := range names {
		require.NoError(t, f.Set(ctx, name, 20, "data", "right"))
	}
	stepClock(t, s, 2*time.Hour)
	prunes(t, f, 2)
	_, err := redis.Migrate(ctx, client)
	require.NoError(t, err)
	require.NoError(t, newFence(t, client).Admit(ctx, "shared", 5))
	for _, name := range names {
		tooOld(t, f.Admit(ctx, name, 10))
		tooOld(t, f.Set(ctx, name, 20, "data", "twice"))
		require.NoError(t, f.Admit(ctx, name, 21))
	}
}

func TestEachCallOfPruneChoosesItsAge(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	f, ctx := newFence(t, dial(t, s.Addr()), prunable), long(t)
	require.NoError(t, f.Admit(ctx, "n", 7))
	stepClock(t, s, 2*time.Hour)
	for _, age := range []time.Duration{-day, 0, 3600, 9 * time.Minute} {
		_, err := f.Prune(ctx, age)
		require.ErrorContains(t, err, "too short")
	}
	for _, age := range []time.Duration{3 * time.Hour, math.MaxInt64} {
		_, err := f.Prune(ctx, age)
		require.NoError(t, err)
	}
	prunes(t, f, 1)
}

func TestPruneBehindAHookThatRenamesKeys(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	client := dial(t, s.Addr())
	client.AddHook(around(renames))
	f := newFence(t, client, prunable)
	require.NoError(t, f.Admit(long(t), "n", 7))
	stepClock(t, s, 2*time.Hour)
	prunes(t, f, 0)
	prunes(t, newFence(t, dial(t, s.Addr()), prunable, fencelock.Prefix("tenant:fencelock/")), 1)
	tooOld(t, f.Admit(long(t), "n", 6))
}

func TestOnlyOneProcessOfTheExamplePrunes(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	for range 3 {
		client := dial(t, s.Addr())
		require.NoError(t, pruneHourly(long(t), open(t, client), newFence(t, client, prunable)))
	}
	require.Equal(t, 1, s.Calls("SCAN"))
}

func TestPruneFreesAFullServer(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	f, ctx := newFence(t, dial(t, s.Addr()), prunable), bulk(t)
	const names = 1500 // more than a page of SCAN
	for i := range names {
		require.NoError(t, f.Admit(ctx, fmt.Sprint(i), 7))
	}
	stepClock(t, s, 2*time.Hour)
	s.Do("CONFIG", "SET", "maxmemory", "1")
	require.NoError(t, f.Admit(ctx, "0", 7), "a holder can still read")
	prunes(t, f, names-1)
	tooOld(t, f.Admit(ctx, "1", 6))
}

func TestPruneKeepsTheRecordIfTheServerRefusesACommand(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	allow := func(rules string) { s.Do(strings.Fields("ACL SETUSER app " + rules)...) }
	allow("on >password ~fencelock/* +@all -@dangerous")
	client := dial(t, s.Addr(), func(o *goredis.Options) { o.Username, o.Password = "app", "password" })
	f, ctx := newFence(t, client, prunable), long(t)
	require.NoError(t, f.Admit(ctx, "n", 7))
	stepClock(t, s, 2*time.Hour)
	for _, command := range []string{"scan", "hmget", "time", "hdel", "get", "set", "del"} {
		allow("-" + command)
		_, err := f.Prune(ctx, time.Hour)
		require.Error(t, err, command)
		allow("+" + command)
		stale(t, f.Admit(ctx, "n", 6), 6, 7)
	}
	prunes(t, f, 1)
	allow("-get")
	require.Error(t, f.Admit(ctx, "n", 6), "without its floor")
}

func TestAPromotedReplicaKnowsWhatWasPrunedWhateverItsClock(t *testing.T) {
	t.Parallel()
	p := testserver.RedisPair(t, "--repl-timeout", "1000000") // the step of the clock must not end the link
	f, ctx, last := newFence(t, dial(t, p.Primary.Addr()), prunable), long(t), tokenAt(t, p.Primary, 0)
	require.NoError(t, f.Admit(ctx, "n", last))
	stepClock(t, p.Primary, 2*time.Hour)
	prunes(t, f, 1)
	p.WaitSynced()
	p.Promote()
	f = newFence(t, dial(t, p.Replica.Addr()), prunable)
	tooOld(t, f.Admit(ctx, "n", last-1))
	require.NoError(t, f.Admit(ctx, "n", tokenAt(t, p.Replica, 0)))
}

func TestPruneInACluster(t *testing.T) {
	t.Parallel()
	c := testserver.RedisCluster(t)
	client, ctx := dialCluster(t, c), bulk(t)
	var fences []*redis.Fence
	for _, prefix := range []string{"fencelock/", "", "{app}/", "b{", "c{}", "d}", `[*]?\`} {
		f := newFence(t, client, prunable, fencelock.Prefix(prefix))
		for _, name := range oddNames {
			require.NoError(t, f.Admit(ctx, name, 7))
		}
		fences = append(fences, f)
	}
	// A step of the clocks would make the nodes suspect each other, so the records are aged instead.
	for _, node := range c.Nodes {
		for _, key := range node.Do("KEYS", "*").([]any) {
			_, rest, _ := strings.Cut(node.Do("HGET", key.(string), "used").(string), " ")
			node.Do("HSET", key.(string), "used", "1 "+rest)
		}
	}
	from, to := c.Node("ab"), otherNode(c, "ab")
	finish := c.BeginMove("ab", from, to)
	prunes(t, fences[0], len(oddNames)-1)
	finish()
	prunes(t, fences[0], 1)
	for _, f := range fences[1:] {
		prunes(t, f, len(oddNames))
	}
	finish = c.BeginMove("ab", to, from)
	require.Error(t, fences[0].Admit(ctx, "ab", 6), "while the floor moves")
	finish()
	for _, f := range fences {
		for _, name := range oddNames {
			tooOld(t, f.Admit(ctx, name, 6))
		}
	}
}
