package compat

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/test/compat/harness"
	"github.com/fencelock/fencelock/internal/test/compat/peer"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/redis"
)

// In this fixture, Prune has deleted the record of each name. The same name with the ending
// admitted has a marked record, with the next token.
const prunedFixture = "redis-pruned"

func prunableFence(t *testing.T, s *testserver.Redis, prefix string) *redis.Fence {
	opts := append(peer.Config{Prefix: prefix}.Options(), redis.Prunable())
	fence, err := redis.NewFence(dialRedis(t, s.Addr()), opts...)
	require.NoError(t, err)
	return fence
}

func prune(t *testing.T, fence *redis.Fence) int {
	deleted, err := fence.Prune(testlock.Long(t), time.Hour)
	require.NoError(t, err)
	return int(deleted)
}

func TestPrunedFenceOpens(t *testing.T) {
	t.Parallel()
	for _, format := range harness.FormatsFrom(harness.Format6) {
		t.Run(string(format), func(t *testing.T) {
			openPrunedFence(t, harness.ReadFixture(t, format, prunedFixture))
		})
	}
}

func openPrunedFence(t *testing.T, fixture harness.Fixture) {
	s, ctx := testserver.StartRedis(t), testlock.Long(t)
	all := harness.FromLines[issued](t, fixture.Tokens)
	require.NotEmpty(t, all)
	for _, last := range all {
		flushed([]*testserver.Redis{s})(t).load(fixture.Dump)
		fence := prunableFence(t, s, last.Prefix)
		require.ErrorContains(t, fence.Admit(ctx, last.Name, last.Lock), "too old")
		require.NoError(t, fence.Admit(ctx, last.Name, last.Lock+1))
		require.ErrorIs(t, fence.Admit(ctx, last.Name+admitted, last.Lock), fencelock.ErrStale)
		require.Equal(t, len(harness.Names), prune(t, fence), "Prune reads the stored marks")
		require.ErrorContains(t, fence.Admit(ctx, last.Name+admitted, last.Lock+1), "too old")
	}
}

func TestWritePrunedFence(t *testing.T) {
	harness.SkipUnlessWriting(t)
	s, ctx := testserver.StartRedis(t), testlock.Long(t)
	past := time.Date(2020, time.January, 1, 0, 0, 0, 0, time.UTC) // Every reader finds these marks old.
	s.StepClock(time.Until(past))
	token := fencelock.Token(past.UnixMicro())
	var all []issued
	for _, prefix := range []string{"", "shop:", "{shop}/"} {
		fence := prunableFence(t, s, prefix)
		for _, name := range harness.Names {
			require.NoError(t, fence.Admit(ctx, name, token))
			all = append(all, issued{Kind: "redis", Prefix: prefix, Name: name, Lock: token})
		}
		s.StepClock(2 * time.Hour)
		require.Equal(t, len(harness.Names), prune(t, fence))
		for _, name := range harness.Names {
			require.NoError(t, fence.Admit(ctx, name+admitted, token+1))
		}
	}
	dump := redisStore{t, []*testserver.Redis{s}}.dump()
	harness.Fixture{Dump: dump, Tokens: harness.ToLines(t, all)}.Write(t, prunedFixture)
}

// A floor compares the tokens of different names, which no other fence does.
func TestAPrunableFenceWorksWithTheTokensOfOtherServers(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	for _, b := range backends {
		t.Run(b.name, func(t *testing.T) {
			t.Parallel()
			emptyStore := b.serve(t)
			for _, kind := range b.kinds {
				t.Run(kind, func(t *testing.T) {
					pruneTokensOf(t, startPresent(t, peer.Config{Kind: kind, Addrs: emptyStore(t).addrs()}))
				})
			}
		})
	}
}

func pruneTokensOf(t *testing.T, p harness.Process) {
	p.Do(t, peer.Migrate, "", 0)
	s, ctx := testserver.StartRedis(t), testlock.Long(t)
	fence := prunableFence(t, s, "{one floor}/").Strict()
	var floor fencelock.Token
	for _, name := range []string{"a", "a", "b", "a", "c"} {
		// The first token of a grant can lag behind the clock by the size of its block. A real age
		// outlasts that, but the test steps only the clock of the fence.
		passed := func() bool { return time.Since(time.UnixMicro(int64(floor)+lease.MaxTokens)) > 0 }
		require.Eventually(t, passed, time.Minute, time.Millisecond)

		token := p.LockOnce(t, name)
		require.NoError(t, fence.Set(ctx, name, token, "data", "right"))
		require.Zero(t, prune(t, fence))
		s.StepClock(2 * time.Hour)
		require.Equal(t, 1, prune(t, fence))
		require.ErrorContains(t, fence.Set(ctx, name, token, "data", "late"), "too old")
		floor = token
	}
}
