package redis_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/elect"
	"github.com/fencelock/fencelock/internal/test/testserver"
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

// A fence that never forgets repeats each call that the pruned one has admitted. The clock jumps
// both ways, and the ages differ.
func TestAPrunedFenceAdmitsNothingThatACompleteOneRefuses(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	client, ctx, random := dial(t, s.Addr()), bulk(t), rand.New(rand.NewPCG(1, 2))
	pruned, complete := newFence(t, client, prunable), newFence(t, client, fencelock.Prefix("all/"))
	calls := []func(*redis.Fence, []string, []fencelock.Token) error{
		func(f *redis.Fence, names []string, tokens []fencelock.Token) error {
			_, err := f.GetAll(ctx, names, tokens)
			return err
		},
		func(f *redis.Fence, names []string, tokens []fencelock.Token) error {
			_, err := f.DoAll(ctx, names, tokens, "return 1", nil)
			return err
		},
		func(f *redis.Fence, names []string, tokens []fencelock.Token) error {
			_, err := f.Strict().DoAll(ctx, names, tokens, "return 1", nil)
			return err
		},
	}
	claimed, now := map[string]fencelock.Token{}, tokenAt(t, s, 0)
	const hour = fencelock.Token(time.Hour / time.Microsecond)
	var greatest fencelock.Token
	var deleted, belowFloor int64
	for step := range rounds(2000, 50_000) {
		switch random.IntN(6) {
		case 0:
			hours := random.IntN(10) - 4
			s.StepClock(time.Duration(hours) * time.Hour)
			now += fencelock.Token(hours) * hour
			continue
		case 1:
			// The half hour keeps the speed of the test from deciding which records are old.
			n, err := pruned.Prune(ctx, time.Duration(random.IntN(3))*time.Hour+30*time.Minute)
			require.NoError(t, err)
			deleted += n
			continue
		}
		var names []string
		var tokens []fencelock.Token
		for _, i := range random.Perm(8)[:1+random.IntN(3)] {
			name := fmt.Sprintf("{%d}%d", i%2, i) // Four names share each floor.
			token := max(1, claimed[name]+fencelock.Token(random.IntN(3)-1))
			if random.IntN(2) == 0 {
				token = now + fencelock.Token(random.IntN(5)-3)*hour
			}
			names, tokens = append(names, name), append(tokens, token)
		}
		call := calls[random.IntN(len(calls))]
		if err := call(pruned, names, tokens); err != nil {
			if !errors.Is(err, fencelock.ErrStale) {
				tooOld(t, err)
				belowFloor++
			}
			require.LessOrEqual(t, slices.Min(tokens), greatest, "step %d refuses new tokens", step)
			continue
		}
		require.NoError(t, call(complete, names, tokens), "step %d", step)
		for i, name := range names {
			claimed[name], greatest = tokens[i], max(greatest, tokens[i])
		}
	}
	t.Logf("%d records were deleted, and the floors refused %d calls", deleted, belowFloor)
	require.Greater(t, min(deleted, belowFloor), int64(50))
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

func TestAMistakeWithPruneSendsNothing(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	client, ctx := dial(t, s.Addr()), long(t)
	monitor := s.Monitor()
	_, err := redis.NewFence(client, prunable, redis.RequireHashTags())
	require.ErrorContains(t, err, "does not work with RequireHashTags")
	_, err = newFence(t, client).Prune(ctx, time.Hour)
	require.ErrorContains(t, err, "the option Prunable")
	f := newFence(t, client, prunable)
	_, err = f.Prune(ctx, 10*time.Minute-1)
	require.ErrorContains(t, err, "too short")
	require.Empty(t, monitor.Calls())
	_, err = f.Prune(ctx, 10*time.Minute)
	require.NoError(t, err)
}

func TestPruneReportsAnUnexpectedReply(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	require.NoError(t, newFence(t, dial(t, s.Addr()), prunable).Admit(long(t), "n", 7))
	for _, reply := range []any{"QUEUED", int64(2), []any{int64(1)}, nil} {
		client := dial(t, s.Addr())
		client.AddHook(around(func(ctx context.Context, cmds []goredis.Cmder, next func(context.Context) error) error {
			if cmds[0].Name() != "evalsha" {
				return next(ctx)
			}
			cmds[0].(*goredis.Cmd).SetVal(reply)
			return nil
		}))
		deleted, err := newFence(t, client, prunable).Prune(long(t), time.Hour)
		require.ErrorContains(t, err, "unexpected reply", "%v", reply)
		require.Zero(t, deleted)
	}
}

// The name is used again between the SCAN and the script, which arrives after Prune has returned.
func TestTheLateRequestOfACancelledPruneKeepsARecordInUse(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	f, proxy := newFence(t, dial(t, s.Addr()), prunable), testserver.NewRedisProxy(t, s.Addr())
	require.NoError(t, f.Admit(long(t), "n", 7))
	prunes(t, f, 0) // This loads the script.
	stepClock(t, s, 2*time.Hour)

	ctx, cancel := context.WithCancel(long(t))
	defer cancel()
	held := proxy.Hold(testserver.CancelAtScript(cancel))
	_, err := newFence(t, dial(t, proxy.Addr()), prunable).Prune(ctx, time.Hour)
	require.ErrorIs(t, err, context.Canceled)
	require.NoError(t, f.Admit(long(t), "n", 7))
	before := s.Calls("EVALSHA")
	held.Release()
	eventually(t, func() bool { return s.Calls("EVALSHA") > before }, "the request arrives")
	require.NoError(t, f.Admit(long(t), "n", 7))
}

func TestAFloorAdmitsTokensThatLuaCannotHold(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	f, ctx := newFence(t, dial(t, s.Addr()), prunable), long(t)
	require.NoError(t, f.Admit(ctx, "n", tokenAt(t, s, 0)))
	stepClock(t, s, 2*time.Hour)
	prunes(t, f, 1)
	for _, token := range []fencelock.Token{1<<53 + 1, math.MaxInt64} {
		require.NoError(t, f.Admit(ctx, "n", token))
		stepClock(t, s, 2*time.Hour)
		prunes(t, f, 0)
		stale(t, f.Admit(ctx, "n", token-1), token-1, token)
	}
}

func TestADamagedFloorNeitherAdmitsNorPrunes(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	f, ctx := newFence(t, dial(t, s.Addr()), prunable), long(t)
	require.NoError(t, f.Admit(ctx, "{a}pruned", 7))
	stepClock(t, s, 2*time.Hour)
	prunes(t, f, 1)
	require.NoError(t, f.Admit(ctx, "{a}kept", 9))
	stepClock(t, s, 2*time.Hour)
	floor := floors(s)[0]
	for _, command := range []string{"SET", "LPUSH"} {
		s.Do("DEL", floor)
		s.Do(command, floor, "text")
		require.Error(t, f.Admit(ctx, "{a}pruned", 6))
		_, err := f.Prune(ctx, time.Hour)
		require.Error(t, err)
		stale(t, f.Admit(ctx, "{a}kept", 8), 8, 9)
	}
}

func TestAFormerPrimaryNeitherPrunesNorAnswersAPrunableFence(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	f, ctx := newFence(t, dial(t, s.Addr()), prunable), long(t)
	require.NoError(t, f.Set(ctx, "n", 7, "data", "x"))
	stepClock(t, s, 2*time.Hour)
	refuses := func(code string) {
		_, err := f.Prune(ctx, time.Hour)
		require.ErrorContains(t, err, code)
		require.ErrorContains(t, f.Get(ctx, "n", 7, "data").Err(), code)
		stale(t, f.Admit(ctx, "n", 6), 6, 7)
	}
	requireReplicas(t, s)
	refuses("NOREPLICAS")
	demote(t, s)
	refuses("READONLY")
}

func TestOtherCallsLeaveTheFloorOfAFenceAlone(t *testing.T) {
	t.Parallel()
	s := testserver.StartDurableRedis(t, "--maxmemory", "1gb")
	client, ctx := dial(t, s.Addr()), long(t)
	for _, prefix := range []string{"fencelock/", "", "{app}/", "b{"} {
		s.Do("FLUSHALL")
		own := fencelock.Prefix(prefix)
		f, l := newFence(t, client, prunable, own), open(t, client, own)
		require.NoError(t, f.Admit(ctx, "n", 7))
		stepClock(t, s, 2*time.Hour)
		prunes(t, f, 1)
		floor := floors(s)[0]

		require.Empty(t, listedNames(t, l, ""))
		migration, err := redis.Migrate(ctx, client, own)
		require.NoError(t, err)
		require.Zero(t, migration)
		require.ErrorContains(t, f.Set(ctx, "n", 8, floor, 0), "reserved")
		_, err = open(t, client, fencelock.Prefix("")).TryAcquire(ctx, floor)
		require.ErrorContains(t, err, "reserved")
		stepBack(t, s, 2*time.Hour)
		checkFinds(t, client)
		require.Equal(t, "7", s.Do("GET", floor))
	}
}

// The test follows both pieces of advice that docs/fencing.md has for a server with lower tokens.
func TestALockWithLowerTokensGetsPastTheFloor(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	client, ctx, last := dial(t, s.Addr()), long(t), tokenAt(t, s, time.Hour)
	f, l := newFence(t, client, prunable), open(t, dial(t, testserver.StartRedis(t).Addr()))
	require.NoError(t, f.Set(ctx, "n", last, "data", "x"))
	stepClock(t, s, 3*time.Hour)
	prunes(t, f, 1)

	lock := acquire(t, l, "n")
	require.ErrorContains(t, f.Admit(ctx, "n", lock.Token()), "up to "+last.String())
	reset := newFence(t, client, prunable, fencelock.Prefix("fencelock/2/"))
	require.Equal(t, "x", reset.Get(ctx, "n", lock.Token(), "data").Val())
	release(t, lock)
	require.NoError(t, f.Admit(ctx, "n", acquire(t, l, "n", fencelock.MinToken(last)).Token()))
}

func TestANewReaderCanGetATokenThatIsTooOld(t *testing.T) {
	t.Parallel()
	s, locks := testserver.StartRedis(t), testserver.StartRedis(t)
	client, ctx := dial(t, s.Addr()), long(t)
	f, second := newFence(t, client, prunable), newFence(t, client)
	share := func(name string) fencelock.Token {
		l := open(t, dial(t, locks.Addr()), fencelock.TTL(time.Hour))
		return acquire(t, l, name, fencelock.Shared()).Token()
	}
	require.NoError(t, second.Admit(ctx, "{a}kept", share("{a}kept")))
	require.NoError(t, f.Admit(ctx, "{a}pruned", share("{a}pruned")))
	stepClock(t, s, 2*time.Hour)
	prunes(t, f, 1)
	tooOld(t, f.Admit(ctx, "{a}pruned", share("{a}pruned")))
	require.NoError(t, second.Admit(ctx, "{a}kept", share("{a}kept")))
}

func TestTheExampleOfPruneFreesAFullServer(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	client := dial(t, s.Addr())
	f := newFence(t, client, prunable)
	require.NoError(t, f.Admit(long(t), "n", 7))
	stepClock(t, s, 7*time.Hour)
	s.Do("CONFIG", "SET", "maxmemory", "1")
	require.NoError(t, pruneHourly(long(t), open(t, client), f))
	tooOld(t, f.Admit(long(t), "n", 7))
}
