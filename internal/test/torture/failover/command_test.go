//go:build linux

package failover

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/test/testserver"
)

// commandEnv names the program fencelock.
const commandEnv = "FENCELOCK_TEST_COMMAND"

// commands are processes of fencelock run. Without a URL, they do nothing.
type commands struct {
	t                *testing.T
	on               string
	holders, waiters []*exec.Cmd
	inputs           []io.Closer
}

func (c *commands) command(lock int, args ...string) *exec.Cmd {
	program := os.Getenv(commandEnv)
	if program == "" {
		testserver.Missing(c.t, "%s is not set; use make long-failover", commandEnv)
	}
	own := strings.Fields(fmt.Sprintf("run --name %srun%d --on %s", tag, lock, c.on))
	cmd := exec.CommandContext(c.t.Context(), program, append(own, args...)...)
	cmd.Stderr = new(strings.Builder)
	return cmd
}

// hold starts a job that runs until endJobs.
func (c *commands) hold(lock int) {
	if c.on == "" {
		return
	}
	cmd := c.command(lock, "--", "sh", "-c", "echo; cat")
	input, _ := cmd.StdinPipe() // both can fail only after Start
	output, _ := cmd.StdoutPipe()
	require.NoError(c.t, cmd.Start())
	if _, err := bufio.NewReader(output).ReadByte(); err != nil {
		c.t.Fatalf("the job does not start: %v: %s", cmd.Wait(), cmd.Stderr)
	}
	c.holders, c.inputs = append(c.holders, cmd), append(c.inputs, input)
}

// waitFor starts a waiter for each of the locks.
func (c *commands) waitFor(locks ...int) {
	if c.on == "" {
		return
	}
	for _, lock := range locks {
		cmd := c.command(lock, "--wait", "2m", "--", "true")
		require.NoError(c.t, cmd.Start())
		c.waiters = append(c.waiters, cmd)
	}
}

func (c *commands) endJobs() {
	for _, input := range c.inputs {
		_ = input.Close()
	}
}

// assertAllSucceed waits until all processes have ended.
func (c *commands) assertAllSucceed() {
	failures := func(all []*exec.Cmd) (n int) {
		for _, cmd := range all {
			if err := cmd.Wait(); err != nil {
				c.t.Logf("%s: %v: %s", cmd.Args[3], err, cmd.Stderr)
				n++
			}
		}
		return n
	}
	assert.Zero(c.t, failures(c.holders), "jobs that fencelock run has stopped")
	assert.Zero(c.t, failures(c.waiters), "waiters of fencelock run that gave up")
}
