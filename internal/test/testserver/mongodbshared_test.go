package testserver

import (
	"math"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestDataGoesToATmpfsOnlyIfItHasRoom(t *testing.T) {
	require.Equal(t, "usual", dirOnTmpfs(filepath.Join(t.TempDir(), "missing"), 0, "usual"))
	require.Equal(t, "usual", dirOnTmpfs(shmDir, math.MaxUint64, "usual"))

	if mounts, _ := os.ReadFile("/proc/mounts"); !strings.Contains(string(mounts), shmDir+" tmpfs rw") {
		t.Skip("this system has no tmpfs for shared memory")
	}
	dir := dirOnTmpfs(shmDir, 0, "usual")
	require.Equal(t, shmDir, filepath.Dir(dir))
	require.NoError(t, os.Remove(dir))
}
