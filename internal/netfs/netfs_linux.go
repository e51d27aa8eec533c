package netfs

import "syscall"

// networkFileSystems has the names for the types of statfs(2), from linux/magic.h.
var networkFileSystems = map[uint32]string{0x6969: "NFS", 0x517b: "SMB", 0xff534d42: "SMB", 0xfe534d42: "SMB"}

func kindOf(dir string) (string, error) {
	var stat syscall.Statfs_t
	if err := syscall.Statfs(dir, &stat); err != nil {
		return "", err
	}
	return networkFileSystems[uint32(stat.Type)], nil // the field is signed on some machines
}
