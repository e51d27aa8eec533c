package main

import (
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/fencelock/fencelock/internal/test/testlock"
)

// chain is a row of processes, each of which starts the next one and ends. It goes on until the
// file $GO_ON exists, or its folder is gone.
const chain = `if [ -e "$GO_ON" ]; then echo done; elif [ -d "${GO_ON%/*}" ]; then sh -c "$CHAIN" & fi`

func TestTheLockStaysForAChainOfShortProcesses(t *testing.T) {
	t.Parallel()
	p, goOn := somewhere(t).withPlanner()
	defer goOn() // a chain that has escaped would block the clean-up
	p.env = append(p.env, "CHAIN="+chain)
	c := p.job(chain)
	c.says("the lock stays")
	require.True(t, p.status().Held)
	goOn()
	code, stdout, _ := c.wait()
	require.Zero(t, code)
	require.Equal(t, "done\n", stdout)
}

func TestLingerEndsAChainOfShortProcesses(t *testing.T) {
	t.Parallel()
	p, _ := somewhere(t).withPlanner()
	p.env = append(p.env, "CHAIN="+chain)
	c := p.job(`echo $$; exec >/dev/null 2>&1; `+chain, "--linger", "1ms", "--grace", "1ms")
	group := number(t, c.line())
	code, _, _ := c.wait()
	require.Equal(t, exitMaxHold, code)
	testlock.Eventually(t, func() bool { return unix.Kill(-group, 0) != nil }, "its group is empty")
}

func TestTheKillAfterLingerSparesADaemonUnderNohup(t *testing.T) {
	t.Parallel()
	c := somewhere(t).job(`nohup sh -c 'echo $$; exec sleep 60 >/dev/null' 2>/dev/null &
		sleep 60 | sleep 60 &`, "--linger", "1ms", "--grace", "1ms")
	daemon := number(t, c.line())
	killLater(t, daemon)
	code, _, _ := c.wait()
	require.Equal(t, exitMaxHold, code)
	require.True(t, running(daemon))
}
