package compat

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/test/compat/harness"
	"github.com/fencelock/fencelock/internal/test/compat/peer"
)

const (
	schedulePeriod               = 10 * time.Second
	scheduledJobs, scheduleSlots = 4, 3
)

// Replicas of both releases keep the same schedules. One present replica starts again and again,
// and so also within the margin of each slot.
func TestScheduleSideBySide(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	old, present := buildReplicas(t)
	kinds := []string{"redis", "redlock", "pg.NewLease", "mysql.NewLease", "etcd"}
	for _, b := range backends {
		if !slices.Contains(kinds, b.kinds[0]) {
			continue
		}
		t.Run(b.name, func(t *testing.T) {
			t.Parallel()
			c := peer.Config{Kind: b.kinds[0], Addrs: b.serve(t)(t).addrs()}
			startPresent(t, c).Do(t, peer.Migrate, "", 0)
			shareSchedules(t, c, old, present)
		})
	}
}

func buildReplicas(t *testing.T) (old, present string) {
	const dir = "internal/test/compat/replica"
	program.Build(t) // it says what to do if git or the last release is missing
	tree, programs := t.TempDir(), t.TempDir()
	archive := filepath.Join(tree, "release.tar")
	harness.Output(t, program.Root, "git", "archive", "--output", archive, harness.LastRelease)
	harness.Output(t, tree, "tar", "-xf", archive)
	require.NoError(t, os.RemoveAll(filepath.Join(tree, dir)))
	require.NoError(t, os.CopyFS(filepath.Join(tree, dir), os.DirFS("replica")))
	old, present = filepath.Join(programs, "old"), filepath.Join(programs, "present")
	harness.Output(t, tree, "go", "build", "-buildvcs=false", "-o", old, "./"+dir)
	harness.Output(t, program.Root, "go", "build", "-buildvcs=false", "-o", present, "./"+dir)
	return old, present
}

func shareSchedules(t *testing.T, c peer.Config, old, present string) {
	stopOld := startReplica(t, old, c, "-turn=0")
	stopPresent := startReplica(t, present, c, "-turn=1")
	stopRestarting := startReplica(t, present, c, "-turn=1", "-life=130ms")
	first := time.Now().Add(schedulePeriod * 3 / 2).Truncate(schedulePeriod)
	time.Sleep(time.Until(first.Add(scheduleSlots*schedulePeriod - schedulePeriod/2)))

	byOld, byPresent := stopOld(), slices.Concat(stopPresent(), stopRestarting())
	t.Logf("the old code has run %d slots, the present code %d", len(byOld), len(byPresent))
	require.NotEmpty(t, byOld)
	require.NotEmpty(t, byPresent)
	runs := slices.Sorted(slices.Values(slices.Concat(byOld, byPresent)))
	require.IsIncreasing(t, runs, "no slot runs twice")
	for job := range scheduledJobs {
		for slot := range time.Duration(scheduleSlots) {
			require.Contains(t, runs, fmt.Sprintf("job%d %d\n", job, first.Add(slot*schedulePeriod).Unix()))
		}
	}
}

// startReplica returns a function that shuts the replica down, and returns a line for each run.
func startReplica(t *testing.T, binary string, c peer.Config, args ...string) func() []string {
	config, err := json.Marshal(c)
	require.NoError(t, err)
	args = append(args, "-config", string(config), "-period", schedulePeriod.String(),
		"-jobs", fmt.Sprint(scheduledJobs))
	cmd := exec.CommandContext(t.Context(), binary, args...)
	var stdout, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	in, err := cmd.StdinPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	return func() []string {
		assert.NoError(t, in.Close())
		assert.NoError(t, cmd.Wait(), "%s: %s", binary, &stderr)
		return slices.Collect(strings.Lines(stdout.String()))
	}
}
