package feed

import (
	"os"

	"golang.org/x/sys/unix"

	"github.com/shardfeed/shardfeed/internal/platform/portable"
)

// memoryFile returns an empty file without a name, which the kernel frees with its last user.
func memoryFile(temporary *temporaryName) (*os.File, error) {
	if portable.Chosen() {
		return unlinkedFile(temporary)
	}
	fd, err := unix.MemfdCreate("shardfeed", unix.MFD_CLOEXEC)
	if err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(fd), "memfd"), nil
}

// populate allocates the pages of shared memory, in a third less time than page faults would take.
// Kernels before 5.14 refuse the call. The pages then come from faults.
func populate(memory []byte) {
	if len(memory) > 0 && !portable.Chosen() {
		_ = unix.Madvise(memory, unix.MADV_POPULATE_WRITE)
	}
}

// discard gives the pages of shared memory back to the system, and reports whether it could.
func discard(memory []byte) bool {
	return !portable.Chosen() && unix.Madvise(memory, unix.MADV_REMOVE) == nil
}

// awaitExit waits until the parent process has ended.
func awaitExit(parent int) {
	if portable.Chosen() {
		pollExit(parent)
		return
	}
	fd, err := unix.PidfdOpen(parent, 0)
	for err == nil {
		if n, _ := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, -1); n > 0 {
			return
		}
	}
	pollExit(parent) // the kernel has no pidfds, or the process has gone
}
