package compat

import (
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/compat/harness"
)

func TestTheFirstAndTheLastReleaseOfEachFormatAreSelected(t *testing.T) {
	t.Setenv(harness.AllReleasesEnv, "")
	selected := harness.SelectedReleases()
	commits := map[string][]string{}
	for _, r := range selected {
		commits[r.Format] = append(commits[r.Format], r.Commit)
	}
	require.Equal(t, []string{"df790f7"}, commits["format3"])
	require.Equal(t, []string{"5358b2a", "dc5e2d8"}, commits["format4"])
	require.Subset(t, selected, harness.FirstOfEachFormat())
	require.Contains(t, selected, harness.Releases[len(harness.Releases)-1])
}

func TestTheNightlyWorkflowSelectsAllReleases(t *testing.T) {
	workflow, err := os.ReadFile("../../.github/workflows/nightly.yml")
	require.NoError(t, err)
	require.Contains(t, string(workflow), harness.AllReleasesEnv+`: "1"`)
	t.Setenv(harness.AllReleasesEnv, "1")
	require.Equal(t, harness.Releases, harness.SelectedReleases())
}
