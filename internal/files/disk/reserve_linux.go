package disk

import (
	"os"

	"golang.org/x/sys/unix"

	"github.com/shardfeed/shardfeed/internal/platform/portable"
)

// StartSync lets the system begin to store n bytes of a file, so that a later Sync has less to wait for.
// That also returns any error.
func StartSync(f *os.File, at, n int64) {
	if conn, err := f.SyscallConn(); err == nil && !portable.Chosen() {
		_ = conn.Control(func(fd uintptr) { _ = unix.SyncFileRange(int(fd), at, n, unix.SYNC_FILE_RANGE_WRITE) })
	}
}

// Reserve asks for room for n bytes of a file, which will be written next. If that fails,
// writing them returns the error.
func Reserve(f *os.File, at, n int64) {
	if conn, err := f.SyscallConn(); err == nil && !portable.Chosen() {
		_ = conn.Control(func(fd uintptr) { _ = unix.Fallocate(int(fd), unix.FALLOC_FL_KEEP_SIZE, at, n) })
	}
}
