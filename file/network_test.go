//go:build unix

package file_test

import (
	"io"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/file"
	"github.com/fencelock/fencelock/internal/netfs"
)

// The answer of statfs is a stand-in, because tests cannot mount anything. So the test is not
// parallel.
func TestANetworkFileSystemNeedsOneMachine(t *testing.T) {
	original := netfs.Of
	t.Cleanup(func() { netfs.Of = original })
	write := func(w io.Writer) error {
		_, err := io.WriteString(w, "new")
		return err
	}
	for want, statfs := range map[string]func(string) (string, error){
		"it is on NFS": func(string) (string, error) { return "NFS", nil },
		"statfs":       func(string) (string, error) { return "", syscall.EIO },
	} {
		netfs.Of = statfs
		path := filepath.Join(t.TempDir(), "report")
		require.ErrorContains(t, file.Fence{}.Admit(t.Context(), path, 1), want)
		require.ErrorContains(t, file.Fence{}.Replace(t.Context(), path, 1, write), want)
		require.NoDirExists(t, path+".fence")
		require.NoFileExists(t, path)

		require.NoError(t, file.Fence{OneMachine: true}.Admit(t.Context(), path, 1))
		require.NoError(t, file.Fence{OneMachine: true}.Replace(t.Context(), path, 1, write))
		require.FileExists(t, path)
	}
}
