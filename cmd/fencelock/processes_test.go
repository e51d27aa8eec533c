//go:build unix

package main

import (
	"os/exec"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// sleeper returns the pid of a process that the test may signal.
func sleeper(t *testing.T) int {
	t.Helper()
	cmd := exec.Command("sleep", "60")
	require.NoError(t, cmd.Start())
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})
	return cmd.Process.Pid
}

// A child that freeze misses gets no signal, and sees the end of its input when its writer dies.
func TestFreezeFindsAChildThatStartsMeanwhile(t *testing.T) {
	t.Parallel()
	parent, child := sleeper(t), sleeper(t)
	running := []process{{pid: parent, interruptible: true}}
	stopped := []process{{pid: parent, stopped: true}}
	both := []process{stopped[0], {pid: child, stopped: true}}
	for name, c := range map[string]struct {
		tables [][]process   // what the first reads return, before the child appears
		read   time.Duration // how long each read takes
	}{
		"the table is slow to read":            {[][]process{running}, time.Minute},
		"the parent waits for a CPU in a fork": {[][]process{running, running, running}, time.Second},
		"the parent stops during a read":       {[][]process{running, stopped}, time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				reads := 0
				frozen := freeze(func() []process {
					time.Sleep(c.read)
					if reads++; reads <= len(c.tables) {
						return c.tables[reads-1]
					}
					return both
				})
				require.Equal(t, []int{parent, child}, frozen)
			})
		})
	}
}

func TestFreezeGivesUpOnAProcessThatDoesNotStop(t *testing.T) {
	t.Parallel()
	pid := sleeper(t)
	for name, c := range map[string]struct {
		process process
		wait    time.Duration
	}{
		"it hangs inside the kernel":   {process{pid: pid}, hangWait},
		"somebody keeps continuing it": {process{pid: pid, interruptible: true}, freezeLimit},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				began := time.Now()
				require.Equal(t, []int{pid}, freeze(func() []process { return []process{c.process} }))
				require.InDelta(t, c.wait, time.Since(began), float64(10*time.Millisecond))
			})
		})
	}
}
