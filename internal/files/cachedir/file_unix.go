//go:build unix && !solaris && !aix

package cachedir

import (
	"io/fs"
	"os"
	"syscall"
)

// owner returns the ID of the user who owns a file.
func owner(info fs.FileInfo) int { return int(info.Sys().(*syscall.Stat_t).Uid) }

// tryFlock tries to lock the named file, without blocking, until release is called. busy reports whether a
// conflicting lock exists. Other errors are ignored.
func tryFlock(name string, shared bool) (release func(), busy bool) {
	release, err := flock(name, shared)
	return release, err == syscall.EWOULDBLOCK
}

// flockIfFree tries to lock the named file exclusively, without blocking, until release is called. locked reports
// whether it succeeded.
func flockIfFree(name string) (release func(), locked bool) {
	release, err := flock(name, false)
	return release, err == nil
}

func flock(name string, shared bool) (release func(), err error) {
	how, flag := syscall.LOCK_EX, os.O_RDWR // NFS requires write access for an exclusive lock
	if shared {
		how, flag = syscall.LOCK_SH, os.O_RDONLY
	}
	f, err := os.OpenFile(name, flag|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, 0)
	if err != nil {
		return func() {}, err
	}
	return func() { f.Close() }, syscall.Flock(int(f.Fd()), how|syscall.LOCK_NB)
}
