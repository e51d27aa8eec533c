package file_test

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
)

// smallDisk mounts a tmpfs that only the calling goroutine sees, so that a killed test leaves no
// mount behind. The thread stays locked, and so ends with the test.
func smallDisk(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	runtime.LockOSThread()
	err := syscall.Unshare(syscall.CLONE_NEWNS)
	if err == nil {
		err = syscall.Mount("", "/", "", syscall.MS_REC|syscall.MS_PRIVATE, "")
	}
	if err == nil {
		err = syscall.Mount("tmpfs", dir, "tmpfs", 0, "size=256k,nr_inodes=16")
	}
	if err != nil {
		t.Skipf("this process may not mount a tmpfs: %v", err)
	}
	t.Cleanup(func() { require.NoError(t, syscall.Unmount(dir, syscall.MNT_DETACH)) })
	return dir
}

func TestFullDiskKeepsTheFileAndItsToken(t *testing.T) {
	dir := smallDisk(t)
	path := filepath.Join(dir, "report")
	require.NoError(t, files.Replace(t.Context(), path, 2, text("old")))

	tooMuch := text(strings.Repeat("x", 1<<20))
	careless := func(w io.Writer) error { _ = tooMuch(w); return nil }
	require.ErrorIs(t, files.Replace(t.Context(), path, 2, tooMuch), syscall.ENOSPC)
	require.ErrorIs(t, files.Replace(t.Context(), path, 2, careless), syscall.ENOSPC)

	for i := range 16 { // uses up the inodes
		_ = os.WriteFile(filepath.Join(dir, fmt.Sprint(i)), nil, 0o666)
	}
	for failing, err := range map[string]error{
		"mkdir " + path + "2.fence/:": files.Replace(t.Context(), path+"2", 1, text("new")),
		"open " + path + ".fence/3:":  files.Replace(t.Context(), path, 3, text("new")), // the marker
		"open " + path + ".fence/2.":  files.Replace(t.Context(), path, 2, text("new")), // the draft
	} {
		require.ErrorIs(t, err, syscall.ENOSPC)
		require.ErrorContains(t, err, failing)
	}
	require.Equal(t, "old", read(t, path))
	require.Equal(t, []string{"2"}, entries(t, path))

	for _, filler := range []string{"0", "1"} {
		require.NoError(t, os.Remove(filepath.Join(dir, filler)))
	}
	require.ErrorIs(t, files.Admit(t.Context(), path, 1), fencelock.ErrStale)
	require.NoError(t, files.Replace(t.Context(), path, 2, text("new")))
}
