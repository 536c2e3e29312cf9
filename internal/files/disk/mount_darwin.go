package disk

import "golang.org/x/sys/unix"

// blockSize returns the size in bytes of the blocks that s counts.
func blockSize(s *unix.Statfs_t) int64 { return int64(s.Bsize) }

// isRemote always returns false, because network file systems are detected only on Linux.
func isRemote(string, *unix.Statfs_t) bool { return false }
