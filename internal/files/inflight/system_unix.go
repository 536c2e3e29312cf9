//go:build unix

package inflight

import (
	"syscall"
)

// majorFaults returns the number of major page faults (those that required I/O) in this process so far.
func majorFaults() int64 {
	var usage syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &usage) // fails only for invalid arguments
	return int64(usage.Majflt)
}
