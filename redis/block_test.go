package redis

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/test/testlock"
)

// A block consists of microseconds that have passed. These blocks are so long that they would reach
// back over the last grant, however slow the machine is.
func TestABlockRepeatsNoToken(t *testing.T) {
	t.Parallel()
	d, s := startDriver(t)
	for what, c := range map[string]struct {
		floor   string
		between func(state string)
	}{
		"the counter is known":    {"1", func(string) {}},
		"the counter has expired": {"1", func(state string) { s.Do("DEL", state) }},
		"the clock is behind the floor, and an old counter is restored": {
			"5000000000000000", func(state string) { s.Do("HSET", state, "counter", "1") },
		},
	} {
		first, second := attempt("1", false), attempt("2", false)
		second.Tokens = 1e9
		s.Do("FLUSHALL")
		s.Do("SET", floorOf(d.prefix, first.Key), c.floor)
		g := mustTry(t, d, first)
		require.NoError(t, d.Release(testlock.Long(t), first, g))
		c.between(d.ownKey(first.Key, stateKey))
		require.Greater(t, mustTry(t, d, second).First, g.Last, what)
	}
}

// While the clock is behind the floor, each grant raises the floor by one.
func TestTokensRiseWhenTheFloorReachesTheCounter(t *testing.T) {
	t.Parallel()
	const floor, counter = "5000000000000000", "5000000000000001"
	d, s := startDriver(t)
	r := attempt("1", false)
	s.Do("SET", floorOf(d.prefix, r.Key), floor)
	s.Do("HSET", d.ownKey(r.Key, stateKey), "counter", counter)
	require.Greater(t, mustTry(t, d, r).First.String(), counter, "a lock")

	tokens, err := NewTokens(patientClient(t, s))
	require.NoError(t, err)
	s.Do("MSET", floorOf(d.prefix, r.Key), floor, d.ownKey(r.Key, tokenKey), counter)
	next, err := tokens.Next(testlock.Long(t), "n")
	require.NoError(t, err)
	require.Greater(t, next.String(), counter, "a token source")
}
