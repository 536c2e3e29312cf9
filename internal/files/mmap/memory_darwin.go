package mmap

import (
	"math"

	"golang.org/x/sys/unix"
)

// Memory returns the machine's physical memory in bytes.
func Memory() int64 {
	size, err := unix.SysctlUint64("hw.memsize")
	if err != nil {
		return math.MaxInt64
	}
	return int64(size)
}
