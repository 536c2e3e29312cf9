//go:build unix

package source

import (
	"io/fs"
	"os"
	"strconv"

	"golang.org/x/sys/unix"
)

// statRegular returns the size, the version tag (modification time) and the ctime of the named entry in dir. The tag
// is empty if the entry is not a regular file, or is inaccessible.
func statRegular(dir *os.File, name string) (size int64, tag string, changeTime int64) {
	var stat unix.Stat_t
	if unix.Fstatat(int(dir.Fd()), name, &stat, 0) != nil || stat.Mode&unix.S_IFMT != unix.S_IFREG {
		return 0, "", 0
	}
	return stat.Size, strconv.FormatInt(stat.Mtim.Nano(), 10), stat.Ctim.Nano()
}

// readStart fills content with the first bytes of f. It fails if f has changed since it was listed. It needs only
// four system calls, half as many as with an os.File.
func readStart(f File, content []byte) error {
	fd, err := retryOnEINTR(func() (int, error) {
		return unix.Open(f.Name, unix.O_RDONLY|unix.O_CLOEXEC|unix.O_NONBLOCK, 0) // don't block if a pipe has replaced the file
	})
	if err != nil {
		return &fs.PathError{Op: "open", Path: f.Name, Err: err}
	}
	defer unix.Close(fd)
	for len(content) > 0 {
		n, err := retryOnEINTR(func() (int, error) { return unix.Read(fd, content) })
		if err != nil {
			return &fs.PathError{Op: "read", Path: f.Name, Err: err}
		} else if n == 0 {
			return changedError(f.Name)
		}
		content = content[n:]
	}
	// The data is valid only if the file is still unchanged after the read.
	var stat unix.Stat_t
	if _, err := retryOnEINTR(func() (int, error) { return 0, unix.Fstat(fd, &stat) }); err != nil {
		return &fs.PathError{Op: "stat", Path: f.Name, Err: err}
	}
	if stat.Size != f.Size || strconv.FormatInt(stat.Mtim.Nano(), 10) != f.Tag {
		return changedError(f.Name)
	}
	return nil
}

// retryOnEINTR repeats a system call until it is not interrupted by a signal.
func retryOnEINTR(call func() (int, error)) (int, error) {
	for {
		if n, err := call(); err != unix.EINTR {
			return n, err
		}
	}
}
