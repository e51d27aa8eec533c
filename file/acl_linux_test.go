package file_test

import (
	"encoding/binary"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

const accessACL, defaultACL = "system.posix_acl_access", "system.posix_acl_default"

// share sets the ACL user::rw-, user:UID:rw-, group::---, mask::rw-, other::---.
func share(t *testing.T, path, attribute string, uid uint32) {
	t.Helper()
	type entry struct {
		Tag, Rights uint16
		ID          uint32
	}
	acl, err := binary.Append([]byte{2, 0, 0, 0}, binary.LittleEndian,
		[]entry{{0x01, 6, 0}, {0x02, 6, uid}, {0x04, 0, 0}, {0x10, 6, 0}, {0x20, 0, 0}})
	require.NoError(t, err)
	err = syscall.Setxattr(path, attribute, acl, 0)
	if errors.Is(err, errors.ErrUnsupported) {
		testserver.Missing(t, "no ACLs in the temporary directory: set TMPDIR to a file system that has them")
	}
	require.NoError(t, err)
}

func aclOf(t *testing.T, path string) []byte {
	t.Helper()
	acl := make([]byte, 1024)
	n, err := syscall.Getxattr(path, accessACL, acl)
	if errors.Is(err, syscall.ENODATA) {
		return nil
	}
	require.NoError(t, err)
	return acl[:n]
}

// Without the ACL, its mask would become the rights of the group.
func TestFileKeepsItsACL(t *testing.T) {
	path := newPath(t)
	require.NoError(t, os.WriteFile(path, nil, 0o600))
	share(t, path, accessACL, uint32(os.Getuid()))
	acl, mode := aclOf(t, path), stat(t, path).Mode()
	require.NoError(t, files.Replace(t.Context(), path, 1, text("secret")))
	require.Equal(t, acl, aclOf(t, path))
	require.Equal(t, mode, stat(t, path).Mode())

	overtaken := func(io.Writer) error { return files.Admit(t.Context(), path, 2) }
	require.ErrorIs(t, files.Replace(t.Context(), path, 1, overtaken), fencelock.ErrStale)
}

func TestOnlyANewFileInheritsTheDefaultACL(t *testing.T) {
	path := newPath(t)
	require.NoError(t, errors.Join(os.WriteFile(path, nil, 0o600), os.Chmod(path, 0o640)))
	require.NoError(t, errors.Join(os.Mkdir(path+".fence", 0o700), os.Mkdir(path+"2.fence", 0o700)))
	for _, dir := range []string{filepath.Dir(path), path + ".fence", path + "2.fence"} {
		share(t, dir, defaultACL, uint32(os.Getuid()))
	}
	require.NoError(t, files.Replace(t.Context(), path, 1, text("secret")))
	require.Nil(t, aclOf(t, path))
	require.Equal(t, fs.FileMode(0o640), stat(t, path).Mode())

	require.NoError(t, files.Replace(t.Context(), path+"2", 1, text("new")))
	require.NotNil(t, aclOf(t, path+"2"))
}

func TestACLSetDuringTheWriteIsKept(t *testing.T) {
	path := newPath(t)
	require.NoError(t, os.WriteFile(path, nil, 0o600))
	var acl []byte
	require.NoError(t, files.Replace(t.Context(), path, 1, func(io.Writer) error {
		share(t, path, accessACL, uint32(os.Getuid()))
		acl = aclOf(t, path)
		return nil
	}))
	require.Equal(t, acl, aclOf(t, path))
}
