package compat

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/compat/harness"
	"github.com/fencelock/fencelock/internal/compat/peer"
	"github.com/fencelock/fencelock/internal/testlock"
	"github.com/fencelock/fencelock/internal/testserver"
)

// Before format 4, a process of package redis reads only the state of a name, and not the floor.
// These are the steps of the clock after which docs/guarantees.md promises rising tokens all the same.
func TestSideBySideWhileTheRedisClockSteps(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	const retention, year = 10 * time.Minute, 365 * 24 * time.Hour
	type turn struct {
		step time.Duration // before the grant
		old  bool
	}
	for _, r := range harness.SelectedReleases() {
		if !r.SideBySide {
			continue
		}
		readsFloor := r.Format >= "format4"
		stories := map[string][]turn{
			"back by less than the retention": {
				{}, {step: -retention * 9 / 10}, {step: retention / 2, old: true}, {},
			},
			"the same, and the state expires": {
				{}, {step: -retention * 9 / 10}, {step: retention + time.Second, old: true}, {},
			},
			"the old release has seen a clock that was ahead": {
				{step: year, old: true}, {step: -year}, {step: year / 2, old: true}, {},
			},
			"the floor has seen a clock that was ahead": {
				{step: year}, {step: 2 * retention}, {step: -year}, {step: year / 2, old: readsFloor}, {},
			},
		}
		t.Run(r.Commit, func(t *testing.T) {
			binary := program.Build(t, r)
			for name, story := range stories {
				t.Run(name, func(t *testing.T) {
					s := testserver.StartRedis(t)
					c := peer.Config{Kind: "redis", Addrs: []string{s.Addr()}}
					processes := map[bool]harness.Process{true: harness.StartOld(t, binary, c), false: startPresent(t, c)}
					var last [3]fencelock.Token
					for i, turn := range story {
						stepRedisClock(t, s, turn.step)
						for kind, token := range grantEachKind(t, processes[turn.old]) {
							require.Greater(t, token, last[kind], "turn %d, kind %d", i, kind)
							last[kind] = token
						}
					}
				})
			}
		})
	}
}

// grantEachKind returns the tokens of an exclusive lock, a shared lock and the token source.
func grantEachKind(t *testing.T, p harness.Process) [3]fencelock.Token {
	shared := p.Expect(t, "", peer.Request{Op: peer.Acquire, Name: "shared", Shared: true})
	p.Do(t, peer.Release, "shared", shared)
	return [3]fencelock.Token{p.LockOnce(t, "alone"), shared, p.Do(t, peer.Next, "source", 0)}
}

// stepRedisClock waits until the server uses the new time, which Valkey does not do at once.
func stepRedisClock(t *testing.T, s *testserver.Redis, step time.Duration) {
	client := dialRedis(t, s.Addr())
	now := func() time.Time { return client.Time(t.Context()).Val() }
	want := now().Add(step)
	s.StepClock(step)
	testlock.Eventually(t, func() bool { return now().Sub(want).Abs() < time.Minute }, "the clock moves")
}
