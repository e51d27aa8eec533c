package testserver

import (
	"os/exec"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestConcurrentCallersBuildACachedFileOnce(t *testing.T) {
	t.Setenv("XDG_CACHE_HOME", t.TempDir())
	t.Setenv("HOME", t.TempDir()) // for macOS
	var builds atomic.Int32
	var callers sync.WaitGroup
	for range 8 {
		callers.Go(func() {
			path, err := cached("file", "key", func(path string) error {
				builds.Add(1)
				return exec.CommandContext(t.Context(), "touch", path).Run()
			})
			assert.NoError(t, err)
			assert.FileExists(t, path)
		})
	}
	callers.Wait()
	assert.EqualValues(t, 1, builds.Load())
}
