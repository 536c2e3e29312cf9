package disk

import (
	"fmt"
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// blockSize returns the unit of the block counts. Bsize is only the best size for a transfer.
func blockSize(s *unix.Statfs_t) int64 {
	if s.Frsize == 0 {
		return int64(s.Bsize)
	}
	return int64(s.Frsize)
}

// The type numbers of network file systems, as in Linux's magic.h: NFS, SMB, CIFS, SMB2,
// Lustre, GPFS, Ceph, AFS, BeeGFS.
var networkTypes = []uint32{0x6969, 0x517b, 0xff534d42, 0xfe534d42, 0x0bd00bd0, 0x47504653, 0x00c36400, 0x5346414f, 0x19830326}

// localFUSE has the FUSE file systems that keep their files on this machine. Most others mount a
// bucket or a server.
var localFUSE = []string{"fuseblk", "fuse.fuse-overlayfs", "fuse.bindfs", "fuse.mergerfs", "fuse.gocryptfs", "fuse.encfs"}

// isRemote reports whether the file system of a directory keeps its files on another machine.
func isRemote(dir string, s *unix.Statfs_t) bool {
	if uint32(s.Type) != unix.FUSE_SUPER_MAGIC {
		return slices.Contains(networkTypes, uint32(s.Type))
	}
	var stat unix.Stat_t
	mounts, err := os.ReadFile("/proc/self/mountinfo")
	if err != nil || unix.Stat(dir, &stat) != nil {
		return true
	}
	return !isLocalFUSE(string(mounts), uint64(stat.Dev))
}

// isLocalFUSE reports whether the text of mountinfo gives a device one of the types in localFUSE.
func isLocalFUSE(mounts string, device uint64) bool {
	number := fmt.Sprintf("%d:%d", unix.Major(device), unix.Minor(device))
	for line := range strings.Lines(mounts) {
		mount, system, _ := strings.Cut(line, " - ")
		if fields := strings.Fields(mount); len(fields) > 2 && fields[2] == number {
			name, _, _ := strings.Cut(system, " ")
			return slices.Contains(localFUSE, name)
		}
	}
	return false
}
