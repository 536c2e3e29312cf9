package cachedir

import (
	"os"

	"golang.org/x/sys/unix"

	"github.com/shardfeed/shardfeed/internal/platform/portable"
)

// The kinds of locks on a byte.
const (
	unlocked  = unix.F_UNLCK
	shared    = unix.F_RDLCK
	exclusive = unix.F_WRLCK
)

// lockBytes changes the lock that f has on n bytes, which may be beyond its end. It returns false if
// another lock is in the way. The lock belongs to the open file, not to the process.
func lockBytes(f *os.File, at, n int64, kind int16) bool {
	return unix.FcntlFlock(f.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: kind, Start: at, Len: n}) == nil
}

// lockEnd returns the end of the lock that another open file has on a byte, or 0 if there is none.
func lockEnd(f *os.File, at int64) int64 {
	lock := unix.Flock_t{Type: exclusive, Start: at, Len: 1}
	if unix.FcntlFlock(f.Fd(), unix.F_OFD_GETLK, &lock) != nil || lock.Type == unlocked {
		return 0
	}
	return max(at+1, lock.Start+lock.Len)
}

// openLockable opens or creates a file. It returns nil if that fails, or its bytes can't be locked.
func openLockable(name string) *os.File {
	if portable.Chosen() {
		return nil
	}
	f, err := os.OpenFile(name, os.O_RDWR|os.O_CREATE|unix.O_NOFOLLOW|unix.O_NONBLOCK, 0o666)
	if err != nil {
		return nil
	}
	if info, err := f.Stat(); err != nil || !info.Mode().IsRegular() || !lockBytes(f, 0, 1, unlocked) {
		f.Close()
		return nil
	}
	return f
}

// PinChunk protects a decoded chunk from eviction until release is called. Removing a mapped chunk
// would free no space. The lock lasts as long as a mapping of its file, so it takes no descriptor.
func PinChunk(dir string) (release func()) {
	if portable.Chosen() {
		return func() {}
	}
	fd, err := unix.Open(pinFile(dir), unix.O_RDONLY|unix.O_CLOEXEC|unix.O_NOFOLLOW|unix.O_NONBLOCK, 0)
	if err != nil {
		return func() {}
	}
	defer unix.Close(fd)
	_ = unix.Flock(fd, unix.LOCK_SH|unix.LOCK_NB) // rows stay readable without it
	page, _ := unix.Mmap(fd, 0, 1, unix.PROT_NONE, unix.MAP_PRIVATE)
	return func() { _ = unix.Munmap(page) }
}
