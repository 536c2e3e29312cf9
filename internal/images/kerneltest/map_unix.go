//go:build unix

package kerneltest

import (
	"testing"

	"golang.org/x/sys/unix"
)

// mapArea maps areaSize bytes of readable and writable memory between two inaccessible guard regions of the same
// size. It returns the whole mapping, which is unmapped when the test ends.
func mapArea(t *testing.T) []byte {
	mapping, err := unix.Mmap(-1, 0, 3*areaSize, unix.PROT_NONE, unix.MAP_ANON|unix.MAP_PRIVATE)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = unix.Munmap(mapping) })
	if err := unix.Mprotect(mapping[areaSize:2*areaSize], unix.PROT_READ|unix.PROT_WRITE); err != nil {
		t.Fatal(err)
	}
	return mapping
}
