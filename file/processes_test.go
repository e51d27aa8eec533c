package file_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/file"
	"github.com/fencelock/fencelock/internal/test/testfence"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

func TestMain(m *testing.M) {
	testfence.RegisterWriter(func(path string) (testfence.Data, error) { return data(path), nil })
	testserver.RegisterWorker("limited", replaceWithLimit)
	testserver.Main(m)
}

type data string

func (d data) Admit(ctx context.Context, t fencelock.Token) error {
	return files.Admit(ctx, string(d), t)
}

func (d data) Read(context.Context) (string, error) {
	b, err := os.ReadFile(string(d))
	if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	return string(b), err
}

// Write widens the gap before the rename, which a signal would hardly ever hit.
func (d data) Write(ctx context.Context, t fencelock.Token, s string) error {
	slow := file.HeldBack(func() { time.Sleep(rand.N(2 * time.Millisecond)) })
	return slow.Replace(ctx, string(d), t, text(s))
}

func TestStoppedAndKilledWritersLoseNoUpdate(t *testing.T) {
	t.Parallel()
	updates := 1000
	if testing.Short() {
		updates = 50
	}
	path := newPath(t)
	testfence.Run(t, data(path), path, updates)
}

// nobody is the user and the group of a worker that gives up being root.
const nobody = 65534

// replaceWithLimit replaces a file in a process that has no room or no privileges, and prints the
// error. Its function ignores the errors of its writes.
func replaceWithLimit(args []string, _ io.Reader, out io.Writer) (err error) {
	switch args[0] {
	case "room":
		err = syscall.Setrlimit(syscall.RLIMIT_FSIZE, &syscall.Rlimit{Cur: 1 << 16, Max: 1 << 16})
	case "privileges":
		err = errors.Join(syscall.Setgroups(nil), syscall.Setgid(nobody), syscall.Setuid(nobody))
	}
	if err != nil {
		return err
	}
	_, err = fmt.Fprintln(out, files.Replace(context.Background(), args[1], 2, func(w io.Writer) error {
		_, _ = io.WriteString(w, strings.Repeat("x", 1<<17))
		return nil
	}))
	return err
}

func TestWriteWithoutRoomKeepsTheFile(t *testing.T) {
	t.Parallel()
	path := newPath(t)
	require.NoError(t, files.Replace(t.Context(), path, 1, text("old")))
	require.Contains(t, testserver.StartWorker(t, "limited", "room", path).Line(), syscall.EFBIG.Error())
	require.Equal(t, "old", read(t, path))
	require.Equal(t, []string{"2"}, entries(t, path))
}

func TestOtherUsers(t *testing.T) {
	t.Parallel()
	if os.Getuid() != 0 {
		t.Skip("only root can act as another user")
	}
	prepare := func(t *testing.T, dirMode, mode fs.FileMode) string {
		dir := t.TempDir()
		path := filepath.Join(dir, "report")
		require.NoError(t, errors.Join(os.Chmod(filepath.Dir(dir), 0o755), os.Chmod(dir, dirMode),
			os.WriteFile(path, []byte("old"), 0o600), os.Chmod(path, mode)))
		return path
	}
	asNobody := func(t *testing.T, path string) string {
		return testserver.StartWorker(t, "limited", "privileges", path).Line()
	}
	t.Run("RootKeepsTheOwner", func(t *testing.T) {
		path := prepare(t, 0o755, 0o600)
		require.NoError(t, os.Chown(path, nobody, nobody))
		require.NoError(t, files.Replace(t.Context(), path, 1, text("new")))
		ids := stat(t, path).Sys().(*syscall.Stat_t)
		require.EqualValues(t, []uint32{nobody, nobody}, []uint32{ids.Uid, ids.Gid})
	})
	t.Run("MissingPermissionIsReported", func(t *testing.T) {
		path := prepare(t, 0o755, 0o666)
		require.Contains(t, asNobody(t, path), "permission denied")
		require.Equal(t, "old", read(t, path))
	})
	t.Run("AccessDoesNotGoToAnotherGroup", func(t *testing.T) {
		path := prepare(t, 0o777, 0o640)
		require.Contains(t, asNobody(t, path), "cannot keep its group")
		require.Equal(t, "old", read(t, path))
	})
	t.Run("SetuidDoesNotGoToAnotherOwner", func(t *testing.T) {
		path := prepare(t, 0o777, 0o755|fs.ModeSetuid)
		require.Equal(t, "<nil>", asNobody(t, path))
		require.Equal(t, fs.FileMode(0o755), stat(t, path).Mode())
	})
}
