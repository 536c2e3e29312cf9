//go:build linux || darwin

package disk

import (
	"math"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// Free returns how many bytes can be written below a directory, and the size of its file
// system. If that is unknown, they are math.MaxInt64 and 0.
func Free(dir string) (free, size int64) {
	var s unix.Statfs_t
	if unix.Statfs(dir, &s) != nil {
		return math.MaxInt64, 0
	}
	return spaceOf(&s)
}

// spaceOf is Free for a result of statfs. Mounts of buckets report no blocks, or absurdly many.
func spaceOf(s *unix.Statfs_t) (free, size int64) {
	block := blockSize(s)
	if s.Blocks == 0 || block <= 0 || max(s.Blocks, s.Bavail) > uint64(math.MaxInt64/2/block) {
		return math.MaxInt64, 0
	}
	return int64(s.Bavail) * block, int64(s.Blocks) * block
}

// Shared reports whether a directory, or the nearest one above it that exists, lies on a
// network file system or a mounted bucket.
func Shared(dir string) bool {
	var s unix.Statfs_t
	for unix.Statfs(dir, &s) != nil {
		parent := filepath.Dir(dir)
		if parent == dir {
			return false
		}
		dir = parent
	}
	return isRemote(dir, &s)
}

// MaxOpen returns how many files and sockets the process can have open.
func MaxOpen() int {
	var limit unix.Rlimit
	if unix.Getrlimit(unix.RLIMIT_NOFILE, &limit) != nil {
		return 1024
	}
	return int(min(limit.Cur, math.MaxInt32))
}
