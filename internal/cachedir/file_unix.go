//go:build unix && !solaris && !aix

package cachedir

import (
	"io/fs"
	"os"
	"syscall"
)

// owner returns the ID of the user who owns a file.
func owner(info fs.FileInfo) int { return int(info.Sys().(*syscall.Stat_t).Uid) }

// tryFlock locks a file until release is called, if it can. It reports whether another lock is
// in the way.
func tryFlock(name string, shared bool) (release func(), busy bool) {
	how, flag := syscall.LOCK_EX, os.O_RDWR // as NFS requires
	if shared {
		how, flag = syscall.LOCK_SH, os.O_RDONLY
	}
	f, err := os.OpenFile(name, flag|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, 0)
	if err != nil {
		return func() {}, false
	}
	return func() { f.Close() }, syscall.Flock(int(f.Fd()), how|syscall.LOCK_NB) == syscall.EWOULDBLOCK
}
