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

// allocSharedMemory maps size bytes of anonymous shared memory, and calls share with its file descriptor. The kernel
// frees the memory once no process maps it. If the memory is backed by a file on disk, that file is returned as
// onDisk, and the caller must reserve disk space for each range before using it.
func allocSharedMemory(temporary *tempFileName, size int, share func(fd int) error) (memory []byte, onDisk *os.File, err error) {
	file, err := createMemoryFile(temporary)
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
	if err != nil || !portable.Enabled() {
		return memory, nil, errors.Join(err, file.Close())
	}
	return memory, file, nil
}

// createUnlinkedFile creates a temporary file, unlinks it, and returns the open file.
func createUnlinkedFile(temporary *tempFileName) (*os.File, error) {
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

// mapShared maps the entire file fd as shared, writable memory, and closes fd.
func mapShared(fd int) ([]byte, error) {
	defer unix.Close(fd)
	var info unix.Stat_t
	if err := unix.Fstat(fd, &info); err != nil {
		return nil, err
	}
	return unix.Mmap(fd, 0, int(info.Size), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
}

// unixRights returns an SCM_RIGHTS control message that passes fd to another process.
func unixRights(fd int) []byte { return unix.UnixRights(fd) }

// parseDescriptors extracts the file descriptors from the socket control messages in rights. flags is the value that
// ReadMsgUnix returned with them.
func parseDescriptors(rights []byte, flags int) (fds []int, err error) {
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

// pollExit polls until the process with PID parent exits. A zombie keeps its PID until it is reaped, so pollExit also
// checks whether this process has been reparented, which happens immediately.
func pollExit(parent int) {
	first := os.Getppid() // differs from parent if a wrapper script started this process
	for os.Getppid() == first && unix.Kill(parent, 0) == nil {
		time.Sleep(200 * time.Millisecond)
	}
}
