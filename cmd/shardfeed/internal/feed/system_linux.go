package feed

import (
	"os"

	"golang.org/x/sys/unix"

	"github.com/shardfeed/shardfeed/internal/platform/portable"
)

// createMemoryFile creates an empty anonymous file for shared memory. The kernel frees it when the last reference is
// dropped.
func createMemoryFile(temporary *tempFileName) (*os.File, error) {
	if portable.Enabled() {
		return createUnlinkedFile(temporary)
	}
	fd, err := unix.MemfdCreate("shardfeed", unix.MFD_CLOEXEC)
	if err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(fd), "memfd"), nil
}

// prefault allocates the pages of memory up front, which takes a third less time than faulting them in individually.
// It has no effect before Linux 5.14.
func prefault(memory []byte) {
	if len(memory) > 0 && !portable.Enabled() {
		_ = unix.Madvise(memory, unix.MADV_POPULATE_WRITE)
	}
}

// releasePages returns the physical pages of a shared memory range to the operating system, and reports whether it
// succeeded.
func releasePages(memory []byte) bool {
	return !portable.Enabled() && unix.Madvise(memory, unix.MADV_REMOVE) == nil
}

// awaitExit blocks until the process with PID parent exits.
func awaitExit(parent int) {
	if portable.Enabled() {
		pollExit(parent)
		return
	}
	fd, err := unix.PidfdOpen(parent, 0)
	for err == nil {
		if n, _ := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, -1); n > 0 {
			return
		}
	}
	pollExit(parent) // the kernel does not support pidfds, or the process has already exited
}
