//go:build linux || darwin

package disk

import (
	"math"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// Free returns the available and the total space, in bytes, of the file system that contains dir. If they are
// unknown, it returns math.MaxInt64 and 0.
func Free(dir string) (free, size int64) {
	var s unix.Statfs_t
	if unix.Statfs(dir, &s) != nil {
		return math.MaxInt64, 0
	}
	return spaceFromStatfs(&s)
}

// spaceFromStatfs returns the available and total bytes in a statfs result. Bucket mounts report zero or implausibly
// many blocks, in which case it returns math.MaxInt64 and 0.
func spaceFromStatfs(s *unix.Statfs_t) (free, size int64) {
	block := blockSize(s)
	if s.Blocks == 0 || block <= 0 || max(s.Blocks, s.Bavail) > uint64(math.MaxInt64/2/block) {
		return math.MaxInt64, 0
	}
	return int64(s.Bavail) * block, int64(s.Blocks) * block
}

// Shared reports whether dir, or its nearest existing ancestor, is on a network file system or a mounted bucket.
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
