package disk

import "golang.org/x/sys/unix"

// blockSize returns the unit of the block counts.
func blockSize(s *unix.Statfs_t) int64 { return int64(s.Bsize) }

// isRemote returns false: only Linux's types of file systems are known.
func isRemote(string, *unix.Statfs_t) bool { return false }
