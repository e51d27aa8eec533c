package redlock

import (
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"
)

// release.lua finds a lock by its last token, which a loser's vote can share with a later grant.
func TestBreakWithAnOldTokenLeavesALaterGrantAlone(t *testing.T) {
	t.Parallel()
	e := start(t, 3)
	l, ctx := dialWithoutTimeouts(t, e.addrs()), within(t, generous)
	key, now := ownKeys("x")[0], clockNow()
	old := now - 50
	for _, node := range e[:2] {
		node.Do("SET", key, lockValue(attemptID(1), block{old + 1, now}))
	}
	e[2].Do("SET", key, lockValue(attemptID(2), block{old - 50, now}))

	require.NoError(t, l.Break(ctx, "x", old))
	s, err := l.Status(ctx, "x")
	require.NoError(t, err)
	require.True(t, s.Held)
}

// Which node answers first is a matter of chance, so each of them has the loser's vote in turn.
func TestBreakEndsTheGrantAndNotOnlyALosersVote(t *testing.T) {
	t.Parallel()
	e := start(t, 3)
	l := dialWithoutTimeouts(t, e.addrs())
	for i := range 30 {
		ctx, name, now := within(t, generous), strconv.Itoa(i), clockNow()
		key, granted := ownKeys(name)[0], block{now - 100, now}
		for _, node := range e {
			node.Do("SET", key, lockValue(attemptID(1), granted))
		}
		e[i%len(e)].Do("SET", key, lockValue(attemptID(2), block{granted.first, granted.last - 1}))

		require.NoError(t, l.Break(ctx, name, granted.first))
		s, err := l.Status(ctx, name)
		require.NoError(t, err)
		require.False(t, s.Held)
	}
}
