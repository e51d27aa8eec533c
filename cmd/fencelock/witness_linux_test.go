package main

import (
	"os"
	"os/exec"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

// nested returns a place whose jobs take a second lock with $RUN, and a check that both are free.
func (p place) nested() (_ place, requireFree func()) {
	self, err := os.Executable()
	require.NoError(p.t, err)
	p.env = append(p.env, "RUN=env "+mainEnv+"=1 "+self+" run --name y --prefix "+p.prefix+" --")
	return p, func() {
		testlock.Try(p.t, p, "x")
		testlock.Try(p.t, p, "y")
	}
}

func TestTERMEndsBothLocksOfANestedRun(t *testing.T) {
	t.Parallel()
	p, requireFree := somewhere(t).nested()
	c := p.job(`$RUN sh -c 'echo ready; exec sleep 600'; echo next`)
	require.Equal(t, "ready", c.line())
	c.signal(unix.SIGTERM)
	code, stdout, stderr := c.wait()
	require.Equal(t, 128+15, code, stderr)
	require.Empty(t, stdout)
	requireFree()
}

func TestAPipelineOfANestedRunFinishesAfterTERM(t *testing.T) {
	t.Parallel()
	for name, script := range map[string]string{
		"inside the second lock": `$RUN sh -c 'sh -c "$PLANNER" | cat'; echo next`,
		"it writes":              `$RUN sh -c "$PLANNER" | cat; echo next`,
		"it reads":               `sh -c "$PLANNER" | $RUN cat; echo next`,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p, goOn := somewhere(t).withPlanner()
			p, requireFree := p.nested()
			c := p.job(script, "--linger", "1ms", "--grace", "1ms")
			require.Equal(t, "ready", c.line())
			c.signal(unix.SIGTERM)
			c.says("another signal")
			goOn()
			_, stdout, _ := c.wait()
			require.Equal(t, "signals: 0, the helper lives\n", stdout)
			requireFree()
		})
	}
}

// The witness has the same standard input, and reads its questions from descriptor 3.
func TestTheWitnessTakesNoInputFromTheJob(t *testing.T) {
	t.Parallel()
	wrapper := []string{"/bin/sh", "-c", `echo three | { exec 3<&0; echo zero | "$@"; }`, "sh"}
	code, stdout, stderr := somewhere(t).under(wrapper, `cat; cat <&3`).wait()
	require.Zero(t, code, stderr)
	require.Equal(t, "zero\nthree\n", stdout)
}

// Some chroot environments have none.
func TestAJobRunsWithoutDevNull(t *testing.T) {
	t.Parallel()
	unshare := testserver.Binary(t, "install util-linux", "unshare")
	options := []string{"--mount", "sh", "-c", `mount -t tmpfs none /dev && exec "$@"`, "sh"}
	if out, err := exec.Command(unshare, append(options, "true")...).CombinedOutput(); err != nil {
		t.Skipf("this user cannot create a mount namespace: %s", out)
	}
	p := somewhere(t)
	self, err := os.Executable()
	require.NoError(t, err)
	args := append(options, self, "run", "--name", "x", "--prefix", p.prefix, "--", "true")
	code, _, stderr := execute(t, p.env, unshare, args...).wait()
	require.Zero(t, code, stderr)
}
