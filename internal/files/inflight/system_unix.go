//go:build unix

package inflight

import (
	"syscall"
)

// majorFaults returns how many page faults of the process have waited for storage.
func majorFaults() int64 {
	var usage syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &usage) // it fails only for wrong arguments
	return int64(usage.Majflt)
}
