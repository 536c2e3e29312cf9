//go:build unix

package feed

import (
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/shardfeed/shardfeed/internal/platform/portable"
)

// sharedMemory maps new memory, and lends its descriptor to share. The memory has no name in the
// file system: the kernel frees it when no process maps it any more. If it is on a disk, its file is
// returned too, and the caller must reserve each part before its first use.
func sharedMemory(temporary *temporaryName, size int, share func(fd int) error) (memory []byte, onDisk *os.File, err error) {
	file, err := memoryFile(temporary)
	if err != nil {
		return nil, nil, err
	}
	fd := int(file.Fd())
	if err = file.Truncate(int64(size)); err == nil {
		memory, err = unix.Mmap(fd, 0, size, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	}
	if err == nil {
		err = share(fd)
	}
	if err != nil || !portable.Chosen() {
		return memory, nil, errors.Join(err, file.Close())
	}
	return memory, file, nil
}

// unlinkedFile creates a file, and removes its name.
func unlinkedFile(temporary *temporaryName) (*os.File, error) {
	temporary.inUse.Lock()
	defer temporary.inUse.Unlock()
	name := cmp.Or(temporary.path, filepath.Join(os.TempDir(), "shardfeed-"+rand.Text()))
	file, err := os.OpenFile(name, os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return nil, fmt.Errorf("failed to create a temporary file: %w; set TMPDIR to a writable directory", err)
	}
	if err := os.Remove(file.Name()); err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return file, nil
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

// rightsOf returns the control message that passes a descriptor.
func rightsOf(fd int) []byte { return unix.UnixRights(fd) }

// descriptorsIn returns the descriptors that a read from a socket has brought. flags are those of the read.
func descriptorsIn(rights []byte, flags int) (fds []int, err error) {
	if flags&unix.MSG_CTRUNC != 0 {
		return nil, errors.New("failed to receive a file descriptor: too many open files; raise the limit with ulimit -n")
	}
	controls, err := unix.ParseSocketControlMessage(rights)
	if err != nil {
		return nil, err
	}
	for _, control := range controls {
		passed, err := unix.ParseUnixRights(&control)
		if err != nil {
			return nil, err
		}
		fds = append(fds, passed...)
	}
	return fds, nil
}

// pollExit waits until the parent process has ended. Its number exists until its own parent asks for its status,
// but this process gets a new parent at once.
func pollExit(parent int) {
	first := os.Getppid() // a script that has started this process is between it and parent
	for os.Getppid() == first && unix.Kill(parent, 0) == nil {
		time.Sleep(200 * time.Millisecond)
	}
}
