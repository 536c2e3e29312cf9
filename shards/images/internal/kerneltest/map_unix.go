//go:build unix

package kerneltest

import (
	"testing"

	"golang.org/x/sys/unix"
)

// mapArea maps a guard, an area and another guard. Only the area can be read and written.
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
