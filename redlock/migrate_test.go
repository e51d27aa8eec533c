package redlock

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
)

// Package internal/test/compat opens what format 1 really wrote. Here a node fails on the way.
func TestMigrateNeedsEveryNodeAndCanBeRepeated(t *testing.T) {
	t.Parallel()
	e := start(t, 3)
	last := clockNow() + hour
	for _, s := range e {
		s.Do("HSET", "{fencelock/x}:redlock", "counter", last.String())
	}
	e[1].Do("HSET", "{other/x}:redlock", "counter", "1")
	e[0].Do("ACL", "SETUSER", "default", "-scan")
	nodes := clients(t, e.addrs()...)
	m, err := Migrate(within(t, generous), nodes)
	require.ErrorContains(t, err, "node 0 ("+e[0].Addr()+"): scan: NOPERM")
	require.Equal(t, 2, m.Counters)
	require.Len(t, m.Warnings, 1)
	require.Regexp(t, `^node 1 .*\{other/x\}:redlock.* another prefix`, m.Warnings[0])

	e[0].Do("ACL", "SETUSER", "default", "+scan")
	e[1].Do("DEL", "{other/x}:redlock")
	m, err = Migrate(within(t, generous), nodes)
	require.NoError(t, err)
	require.Equal(t, Migration{Counters: 1, Unchanged: 2}, m)
	require.Greater(t, acquire(t, open(t, nodes), "x").Token(), last)

	_, err = Migrate(within(t, generous), nodes[:2])
	require.ErrorContains(t, err, "redlock.Migrate: got 2 nodes")
	_, err = Migrate(within(t, generous), nodes, fencelock.Passes(1))
	require.ErrorContains(t, err, "redlock.Migrate")
}
