package file

import (
	"errors"
	"io/fs"
	"os"
	"syscall"
	"unsafe"
)

const (
	aclAttribute = "system.posix_acl_access"
	maxAttribute = 64 << 10 // the kernel's limit
)

// readACL returns the POSIX ACL of a file, or nil if it has none.
func readACL(path string) ([]byte, error) {
	acl := make([]byte, maxAttribute)
	n, err := syscall.Getxattr(path, aclAttribute, acl)
	switch {
	case meansNoACL(err):
		return nil, nil
	case err != nil:
		return nil, &fs.PathError{Op: "read the ACL of", Path: path, Err: err}
	}
	return acl[:n], nil
}

// setACL gives f this ACL. Without one, it removes what f has inherited from its directory.
//
// Package syscall has these calls only for paths. But a successor may have removed the draft, and
// another user of the fence's directory could put a link in its place.
func setACL(f *os.File, acl []byte) error {
	name := []byte(aclAttribute + "\x00")
	call := uintptr(syscall.SYS_FSETXATTR)
	if len(acl) == 0 {
		call = syscall.SYS_FREMOVEXATTR // takes only the first two arguments
	}
	_, _, errno := syscall.Syscall6(call, f.Fd(), uintptr(unsafe.Pointer(&name[0])),
		uintptr(unsafe.Pointer(unsafe.SliceData(acl))), uintptr(len(acl)), 0, 0)
	if errno == 0 || len(acl) == 0 && meansNoACL(errno) {
		return nil
	}
	return &fs.PathError{Op: "set the ACL of", Path: f.Name(), Err: errno}
}

func meansNoACL(err error) bool {
	return errors.Is(err, syscall.ENODATA) || errors.Is(err, syscall.EOPNOTSUPP)
}
