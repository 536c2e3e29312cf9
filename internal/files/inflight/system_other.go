//go:build !unix

package inflight

// majorFaults returns 0, since package mmap reads files into memory on these systems.
func majorFaults() int64 { return 0 }
