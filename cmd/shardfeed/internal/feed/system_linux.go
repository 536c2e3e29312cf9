package feed

import (
	"errors"
	"time"

	"golang.org/x/sys/unix"
)

// sharedMemory maps new memory, and lends its descriptor to share. The memory has no name in the
// file system: the kernel frees it when no process maps it any more.
func sharedMemory(size int, share func(fd int) error) ([]byte, error) {
	fd, err := unix.MemfdCreate("shardfeed", unix.MFD_CLOEXEC)
	if err != nil {
		return nil, err
	}
	defer unix.Close(fd)
	if err := unix.Ftruncate(fd, int64(size)); err != nil {
		return nil, err
	}
	memory, err := unix.Mmap(fd, 0, size, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	if err != nil {
		return nil, err
	}
	return memory, share(fd)
}

// mapShared maps all the memory of a descriptor, and closes the descriptor.
func mapShared(fd int) ([]byte, error) {
	defer unix.Close(fd)
	var info unix.Stat_t
	if err := unix.Fstat(fd, &info); err != nil {
		return nil, err
	}
	return unix.Mmap(fd, 0, int(info.Size), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
}

// populate allocates the pages of shared memory, in a third less time than page faults would take.
// Kernels before 5.14 refuse the call. The pages then come from faults.
func populate(memory []byte) {
	if len(memory) > 0 {
		_ = unix.Madvise(memory, unix.MADV_POPULATE_WRITE)
	}
}

// discard gives the pages of shared memory back to the system.
func discard(memory []byte) error { return unix.Madvise(memory, unix.MADV_REMOVE) }

// rightsOf returns the control message that passes a descriptor.
func rightsOf(fd int) []byte { return unix.UnixRights(fd) }

// descriptorIn returns the descriptor that a control message has passed.
func descriptorIn(rights []byte) (int, error) {
	if control, err := unix.ParseSocketControlMessage(rights); err == nil && len(control) == 1 {
		if fds, err := unix.ParseUnixRights(&control[0]); err == nil && len(fds) == 1 {
			return fds[0], nil
		}
	}
	return 0, errors.New("feed: a socket is missing from a message: too many files may be open, or the Python package has another version than the command")
}

// awaitExit waits until a process has ended.
func awaitExit(pid int) {
	fd, err := unix.PidfdOpen(pid, 0)
	for err == nil {
		if n, _ := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, -1); n > 0 {
			return
		}
	}
	for unix.Kill(pid, 0) == nil { // the kernel has no pidfds, or the process has gone
		time.Sleep(200 * time.Millisecond)
	}
}
