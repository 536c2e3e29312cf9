package mmap

import (
	"math"

	"golang.org/x/sys/unix"
)

// Memory returns how much memory the machine has.
func Memory() int64 {
	size, err := unix.SysctlUint64("hw.memsize")
	if err != nil {
		return math.MaxInt64
	}
	return int64(size)
}
