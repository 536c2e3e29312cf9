//go:build linux || darwin

package workload

import "golang.org/x/sys/unix"

// freeDisk returns the available space, in bytes, on the file system that contains dir. ok is false if it is unknown.
func freeDisk(dir string) (n int64, ok bool) {
	var s unix.Statfs_t
	if err := unix.Statfs(dir, &s); err != nil {
		return 0, false
	}
	return int64(s.Bavail) * int64(s.Bsize), true
}
